"""The manual's reentrant lock admits its own thread again, and nobody else."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import fencelock
import pytest
from pages import marked
from programs import HANG_LIMIT

CLAIMED = {"reentrant.py"}


@pytest.fixture
def client(redis_url: str) -> Iterator[fencelock.Client]:
    with fencelock.connect(redis_url) as client:
        yield client


@pytest.fixture
def reentrant(redis_url: str, monkeypatch: pytest.MonkeyPatch) -> Any:
    """Runs the example, and returns its class."""
    monkeypatch.setenv("FENCELOCK_URL", redis_url)
    names: dict[str, Any] = {}
    exec(marked()["reentrant.py"], names)
    return names["ReentrantLock"]


def fence_in_other_thread(lock: Any) -> int:
    def enter() -> int:
        with lock.hold(0) as lease:
            return int(lease.fence)

    with ThreadPoolExecutor() as pool:
        return pool.submit(enter).result(HANG_LIMIT)


def test_only_the_outermost_block_releases(client: fencelock.Client, reentrant: Any) -> None:
    lock = reentrant(client.lock("a", ttl=300))
    rival = reentrant(client.lock("a", ttl=300))
    with lock.hold(0) as outer:
        with pytest.raises(KeyError), lock.hold(0):
            raise KeyError
        with lock.hold(0) as inner:
            assert inner is outer
        for other in (lock, rival):
            with pytest.raises(TimeoutError):
                fence_in_other_thread(other)
    assert outer.fence < fence_in_other_thread(lock) < fence_in_other_thread(rival)


def test_a_lost_lease_is_not_entered_again(client: fencelock.Client, reentrant: Any) -> None:
    lost = threading.Event()
    lock = reentrant(client.lock("a", ttl=300, on_lost=lambda _: lost.set()))
    with pytest.raises(fencelock.LockLostError), lock.hold(0) as lease:
        client.force_release("a")
        assert lost.wait(HANG_LIMIT)
        with lock.hold(0):
            pytest.fail("the inner block has run without the lock")
    assert fence_in_other_thread(lock) > lease.fence
