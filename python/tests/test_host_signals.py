"""Signal handlers that raise at any step of a `with`, as timeouts and Ctrl-C do."""

import signal
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, suppress
from types import FrameType

import pytest

import fencelock
from conftest import HANG_LIMIT, LONG, eventually


class AlarmError(Exception):
    """The exception that the signal handler raises."""


@pytest.fixture
def _time_limits() -> Iterator[None]:
    def end(_signal: int, _frame: FrameType | None) -> None:
        raise AlarmError

    before = signal.signal(signal.SIGALRM, end)
    yield
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.signal(signal.SIGALRM, before)


KINDS: dict[str, Callable[[fencelock.Client, str], AbstractContextManager[object]]] = {
    "lock": lambda client, name: client.lock(name, ttl=600),
    "lease": lambda client, name: client.lock(name, ttl=600).acquire(),
    "distributed": lambda client, name: fencelock.DistributedLock(name, client=client, ttl=600),
}


@pytest.mark.ci
@pytest.mark.usefixtures("_time_limits")
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.unix("signals")
def test_a_time_limit_leaves_no_lock_taken(client: fencelock.Client, name: str, kind: str) -> None:
    interrupted = number = 0
    while number < (2000 if LONG else 300) or interrupted < 100:
        number += 1
        with suppress(AlarmError):
            with KINDS[kind](client, name):
                # Vary the delay in steps of 1 µs, to hit every step of `__exit__`.
                signal.setitimer(signal.ITIMER_REAL, 1e-6 + number % 100 * 1e-6)
            if signal.setitimer(signal.ITIMER_REAL, 0)[0] == 0:
                # The signal is pending, or arrived where exceptions are ignored.
                time.sleep(0.02)
            continue
        interrupted += 1
        # The timeout is below the TTL, after which the lock would be free anyway.
        client.lock(name, ttl=600).acquire(timeout=HANG_LIMIT).release()


def test_a_full_stack_leaves_no_lock_taken(client: fencelock.Client, name: str) -> None:
    def deeper(depth: int) -> None:
        if depth == 0:
            with client.lock(name, ttl=600):
                use_up_the_stack()
        else:
            deeper(depth - 1)

    def use_up_the_stack() -> None:
        use_up_the_stack()

    limit = sys.getrecursionlimit()
    for depth in range(limit - 120, limit):
        with suppress(RecursionError):
            deeper(depth - 60)
        client.lock(name, ttl=600).acquire(timeout=HANG_LIMIT).release()


@pytest.mark.unix("signals")
def test_a_handler_does_not_wait_behind_the_wait_that_it_interrupted(
    client: fencelock.Client, name: str
) -> None:
    def work(_signal: int, _frame: FrameType | None) -> None:
        with client.lock(f"{name}-other"), client.lock(name, ttl=600):
            pass

    def interrupt_the_wait() -> None:
        eventually(lambda: client.inspect(name).waiters, "the wait")
        signal.raise_signal(signal.SIGALRM)

    sender = threading.Thread(target=interrupt_the_wait)
    held = client.lock(name, ttl=600).acquire()
    before = signal.signal(signal.SIGALRM, work)
    try:
        sender.start()
        with pytest.raises(fencelock.WouldDeadlockError, match="signal handler"):
            client.lock(name, ttl=600).acquire()
    finally:
        sender.join()
        signal.signal(signal.SIGALRM, before)
    held.release()
    # Neither of the two waits is left in the queue.
    client.lock(name, ttl=600).acquire(timeout=HANG_LIMIT).release()


@pytest.mark.unix("signals")
def test_a_handler_may_wait_for_a_lock_whose_earlier_wait_has_ended(
    client: fencelock.Client, name: str
) -> None:
    earlier, interrupted = client.lock(f"{name}-earlier", ttl=600), client.lock(name, ttl=600)

    def interrupt_the_wait() -> None:
        eventually(lambda: client.inspect(name).waiters, "the wait")
        signal.raise_signal(signal.SIGALRM)

    sender = threading.Thread(target=interrupt_the_wait)
    held = [earlier.acquire(), interrupted.acquire()]
    with pytest.raises(fencelock.AcquireTimeoutError):
        earlier.acquire(timeout=0.3)
    before = signal.signal(signal.SIGALRM, lambda _signal, _frame: earlier.acquire(timeout=0.3))
    try:
        sender.start()
        with pytest.raises(fencelock.AcquireTimeoutError) as raised:
            interrupted.acquire(timeout=HANG_LIMIT)
    finally:
        sender.join()
        signal.signal(signal.SIGALRM, before)
    assert (type(raised.value), raised.value.lock) == (fencelock.AcquireTimeoutError, earlier.name)
    for lease in held:
        lease.release()
