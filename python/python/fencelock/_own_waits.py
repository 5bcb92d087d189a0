"""Warnings for a thread that waits for a lock which it has acquired itself.

Such a wait is no error, as any thread may release a lease. But Django's `sync_to_async` runs the
synchronous code of all tasks on one thread. There, the release can't run before the wait ends.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final
from weakref import ref

from fencelock import _events
from fencelock._scopes import would_deadlock
from fencelock.errors import AcquireTimeoutError

if TYPE_CHECKING:
    from fencelock._scopes import Key
    from fencelock.lease import Lease

TOLD_AFTER: Final = 2.0
"""How many seconds such a wait lasts before the log warns of it."""

FORGET_AT: Final = 64
"""How many leases of a thread are remembered before the first clean-up."""

waiting_code: object = None
"""The code of the function in which a thread waits for a lock."""


class Leases:
    """The leases that one thread acquired, by their locks."""

    __slots__ = ("_known", "_most")

    def __init__(self) -> None:
        self._known: dict[Key, ref[Lease]] = {}
        self._most = FORGET_AT

    def add(self, key: Key, lease: Lease) -> None:
        """Remembers a lease."""
        known = self._known
        known[key] = ref(lease)
        if len(known) > self._most:
            self._known = {key: lease for key, lease in known.copy().items() if self.holds(key)}
            self._most = max(FORGET_AT, 2 * len(self._known))

    def holds(self, key: Key) -> bool:
        """Whether the thread holds this lock."""
        known = self._known.get(key)
        lease = None if known is None else known()
        return lease is not None and lease._native.is_held()


class Taken(threading.local):
    """The leases of the calling thread. Only programs that may have asyncio tasks keep them."""

    def __init__(self) -> None:
        self.leases = Leases()


taken = Taken()


def refuse_behind_interrupted() -> None:
    """Ends the wait of a signal handler that would deadlock.

    Raises:
        WouldDeadlockError: The handler interrupted a wait for the same lock. The interrupted wait
            is first in the queue, and can't go on.
    """
    waits = []
    frame = sys._getframe().f_back
    while frame is not None:
        if frame.f_code is waiting_code:
            waits.append(frame.f_locals)
        frame = frame.f_back
    if not waits:
        return
    lock, limit = waits[0]["self"], waits[0]["limit"]
    if any(one["self"]._key == lock._key for one in waits[1:]) and not lock._has_room_for_others():
        raise would_deadlock(
            "a signal handler waits for it, and interrupted an earlier wait for it, which can't "
            "go on; set a flag in the handler, and acquire after it",
            lock._key,
            limited=limit is not None,
        )


def _advice() -> str:
    asgiref = sys.modules.get("asgiref.sync")
    if asgiref is not None and hasattr(asgiref.SyncToAsync.threadlocal, "main_event_loop"):
        runner, instead = "sync_to_async", "sync_to_async(..., thread_sensitive=False)"
    elif threading.current_thread() is threading.main_thread():
        return "release it before, or let another thread do so"
    else:
        runner, instead = "the executor", "an executor with more threads"
    return f"{runner} may have no other thread to release it: use fencelock.aio, or {instead}"


@contextmanager
def told(key: Key) -> Iterator[None]:
    """Explains such a wait in the log, and in the error after a timeout."""
    why = f"this thread acquired the lock itself; {_advice()}"
    timer = threading.Timer(
        TOLD_AFTER,
        _events.logger.warning,
        ("lock %r: a wait has lasted %g s; %s", key[2], TOLD_AFTER, why),
        {"extra": _events.about(key[2], waited_ms=round(TOLD_AFTER * 1000))},
    )
    timer.name, timer.daemon = "fencelock-warning", True
    timer.start()
    try:
        yield
    except AcquireTimeoutError as error:
        error.args = (f"{error}; {why}",)
        raise
    finally:
        timer.cancel()
