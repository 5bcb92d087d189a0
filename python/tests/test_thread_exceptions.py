"""An exception that another thread sets, as Dramatiq's time limit does, ends a wait."""

import ctypes
import threading
from collections.abc import Callable

import pytest
import redis

import fencelock
import fencelock.redis
from conftest import HANG_LIMIT, eventually, waiters

LONG_WAIT = 10 * HANG_LIMIT


class TimeLimitExceeded(BaseException):
    pass


def interrupt_once_queued(thread: threading.Thread, raw: redis.Redis, name: str) -> None:
    eventually(lambda: waiters(raw, name) == 1)
    ident, error = ctypes.c_ulong(thread.ident or 0), ctypes.py_object(TimeLimitExceeded)
    assert ctypes.pythonapi.PyThreadState_SetAsyncExc(ident, error) == 1


@pytest.mark.parametrize("is_main", [False, True])
@pytest.mark.parametrize("way", ["endless", "timed", "drop-in"])
def test_the_wait_ends_and_leaves_the_queue(
    way: str, is_main: bool, client: fencelock.Client, raw: redis.Redis, name: str
) -> None:
    ways: dict[str, Callable[[], object]] = {
        "endless": client.lock(name).acquire,
        "timed": lambda: client.lock(name).acquire(timeout=LONG_WAIT),
        "drop-in": fencelock.redis.Lock(raw, name, timeout=LONG_WAIT).acquire,
    }
    has_ended = threading.Event()

    def wait() -> None:
        with pytest.raises(TimeLimitExceeded):
            ways[way]()
        has_ended.set()

    raw.set(name, "another library's", ex=int(LONG_WAIT))
    if is_main:
        arguments = threading.current_thread(), raw, name
        threading.Thread(target=interrupt_once_queued, args=arguments).start()
        wait()
    else:
        thread = threading.Thread(target=wait, daemon=True)
        thread.start()
        interrupt_once_queued(thread, raw, name)
    assert has_ended.wait(HANG_LIMIT)
    eventually(lambda: waiters(raw, name) == 0)
