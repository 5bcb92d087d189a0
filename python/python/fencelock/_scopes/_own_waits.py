"""Diagnoses a thread that waits for a lock which it acquired itself.

Such a wait is legal, as any thread may release a lease. But Django's `sync_to_async` runs the
synchronous code of all tasks on one thread, so there the release can't run before the wait ends.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final

from fencelock import _native
from fencelock._process import _events
from fencelock._scopes._tracking import deadlock_error, this_thread
from fencelock.errors import AcquireTimeoutError

if TYPE_CHECKING:
    from fencelock._process._leases import LockKey

WARN_AFTER: Final = 2.0
"""How many seconds a thread waits for its own lock before a warning is logged."""

BLOCKED_LOOP_LIMIT: Final = 20.0
"""The default timeout, in seconds, of a wait that blocks an event loop behind its own process."""


def has_acquired(key: LockKey) -> bool:
    """Whether the calling thread has acquired a lease of this lock that is still held."""
    thread = this_thread.leases
    return thread.has_held(key, lambda lease: lease._thread is thread)


def refuse_behind_interrupted() -> None:
    """Fails a signal handler's wait if it would deadlock. The extension calls this.

    Raises:
        WouldDeadlockError: The handler interrupted a wait for the same lock. That wait is ahead in
            the queue, and can't continue until the handler returns.
    """
    if (wait := this_thread.leases.wait) is None:
        return
    lock, limit, interrupted = wait
    while interrupted is not None and interrupted[0]._key != lock._key:
        interrupted = interrupted[2]
    if interrupted is not None and not lock._allows_many_holders():
        raise deadlock_error(
            "a signal handler waits for it, and interrupted an earlier wait for it, which can't "
            "go on; set a flag in the handler, and acquire after it",
            lock._key,
            has_timeout=limit is not None,
        )


@contextmanager
def explain_blocked_loop() -> Iterator[None]:
    """Adds advice to the timeout of a wait that has blocked an event loop."""
    try:
        yield
    except AcquireTimeoutError as error:
        error.args = (
            f"{error}; this process holds the lock or waits for it, and the wait has blocked an "
            "event loop that may have to release it; use `fencelock.aio` in `async def`, or give a "
            "timeout",
        )
        raise


@contextmanager
def explain_own_wait(key: LockKey) -> Iterator[None]:
    """Wraps a thread's wait for its own lock: logs a warning, and adds advice to a timeout."""
    why = (
        "this thread acquired the lock itself, so release it first; in an executor or "
        "sync_to_async, acquire and release in one function, or use fencelock.aio"
    )
    if not this_thread.leases.has_held(key, lambda lease: not lease._was_kept):
        why = (
            "a transaction keeps the lock until it ends; commit that transaction before this "
            "acquire, or set until_commit=False if the lock protects no rows"
        )
    timer = threading.Timer(
        WARN_AFTER,
        _events.logger.warning,
        ("lock %r: a wait has lasted %g s; %s", key[2], WARN_AFTER, why),
        {"extra": _events.log_extra(key[2], waited_ms=round(WARN_AFTER * 1000))},
    )
    timer.name, timer.daemon = "fencelock-warning", True
    # If the system has no thread to spare, the wait goes on without the warning.
    with suppress(RuntimeError):
        timer.start()
    try:
        yield
    except AcquireTimeoutError as error:
        error.args = (f"{error}; {why}",)
        raise
    finally:
        timer.cancel()


_native.use_hook("refuse_behind_interrupted", refuse_behind_interrupted)
