import multiprocessing
import time
from concurrent.futures import ProcessPoolExecutor

import fencelock
import pytest
import shop


@pytest.mark.parametrize("turn", range(6))
def test_an_order_is_settled_by_one_at_a_time(turn: int) -> None:
    with fencelock.connect() as other, other.lock("order-17").acquire(timeout=0):
        assert shop.settle(17) is None
        # Tests on another worker of pytest-xdist want the same order meanwhile.
        time.sleep(0.2)
    assert shop.settle(17)


def test_a_worker_process_sees_the_lock() -> None:
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn")) as pool:
        with shop.client.lock("order-17"):
            assert pool.submit(shop.settle, 17).result() is None
        assert pool.submit(shop.settle, 17).result()
