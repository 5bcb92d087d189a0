"""Ends a task's wait for a lock as soon as its own transaction can lend it.

If two tasks acquire one lock in one transaction, the second waits at the server. The first one's
release never reaches the server, as the transaction keeps the lease.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary, ref
lazy import asyncio

if TYPE_CHECKING:
    from fencelock._process._leases import LockKey


_RETRY_INTERVAL: Final = 0.25
"""The seconds between two tries to borrow. asyncio has no event for a task becoming awaited."""

type _Waits = dict[ref[Callable[[], bool]], None]
"""The waits for one lock, oldest first, each as the function that tries to borrow its lease.

The references are weak, so that the abandoned task of a closed loop can be collected.
"""

_waits: WeakKeyDictionary[asyncio.AbstractEventLoop, dict[LockKey, _Waits]] = WeakKeyDictionary()
"""The waits in each event loop. Only a loop's own thread changes its part."""


def offer(key: LockKey) -> None:
    """Lets the waiting tasks try to borrow a lock's lease. Any thread may call this."""
    for weak in _waits.keyrefs():
        if (loop := weak()) is not None and key in (by_lock := _waits.get(loop, {})):
            # The program may have closed the loop without ending its tasks.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(_offer_in_loop, by_lock, key)


def _offer_in_loop(by_lock: dict[LockKey, _Waits], key: LockKey) -> None:
    for weak in tuple(by_lock.get(key, ())):
        if (try_borrow := weak()) is not None and try_borrow():
            return


async def wait_or_borrow[T](
    key: LockKey,
    wait: Callable[[], Awaitable[T]],
    borrow: Callable[[], Any],
    give_back: Callable[[Any], None],
    is_kept: Callable[[], bool],
) -> tuple[T | None, Any]:
    """Returns the result of `wait`, or else what `borrow` has returned after an `offer`.

    Args:
        key: The lock.
        wait: Acquires the lock from its server. It is cancelled after a loan.
        borrow: Returns a kept lease, or None.
        give_back: Gets the borrowed lease if the wait has ended in another way meanwhile.
        is_kept: Whether a transaction keeps the lease, and so may offer it later.
    """
    loop = asyncio.get_running_loop()
    interruption = asyncio.timeout(None)
    borrowed: list[object] = []
    retries: list[asyncio.TimerHandle] = []

    def retry() -> None:
        retries.clear()
        if (try_again := entry()) is not None:
            try_again()

    def try_borrow() -> bool:
        if borrowed:
            return False
        if (lease := borrow()) is None:
            if not retries and is_kept():
                retries.append(loop.call_later(_RETRY_INTERVAL, retry))
            return False
        borrowed.append(lease)
        interruption.reschedule(loop.time())
        return True

    by_lock = _waits.setdefault(loop, {})
    entry: ref[Callable[[], bool]] = ref(try_borrow)
    by_lock.setdefault(key, {})[entry] = None
    try:
        async with interruption:
            # Another thread may have released the lease since the caller last asked for it.
            try_borrow()
            return await wait(), None
    except TimeoutError:
        if not borrowed:
            raise
        return None, borrowed.pop()
    finally:
        for timer in retries:
            timer.cancel()
        del by_lock[key][entry]
        if not by_lock[key]:
            del by_lock[key]
        for lease in borrowed:
            give_back(lease)
