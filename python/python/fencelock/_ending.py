"""Fails waits that would keep a program from its end.

After the main thread has ended, Python waits for the other threads. If they all wait for locks that
this process holds, and no thread is left to release these, the program would keep the locks for
ever. Then the waits fail. No lease is released here: any thread may be working under it.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Collection
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary, WeakSet, ref

from fencelock import _events, _forks, _green, _native
from fencelock.errors import WouldDeadlockError

if TYPE_CHECKING:
    from fencelock._shared import LeaseBase, LockBase

NO_LIMIT: Final = 1e9
"""A grace that outlasts every program, in seconds."""

DAEMON_GRACE = 10.0
"""How many seconds a daemon thread has to release a lease that the program's end waits for."""

leases: set[ref[LeaseBase]] = set()
"""Every lease that exists. A `WeakSet` would be slower, and can't be copied in one step."""

_waits: dict[int | None, LockBase[Any]] = {}
"""The lock that each thread waits for without a time limit, since the main thread's end."""

_blocking_since: WeakKeyDictionary[LeaseBase, float] = WeakKeyDictionary()
"""When each lease was first found to block such a wait."""

_logged: WeakSet[LeaseBase] = WeakSet()

_is_behind_pools: bool | None = None
"""Whether our exit function runs before that of `concurrent.futures`; None: not registered."""

_forks.after_fork(_waits.clear)


class _Caller(threading.local):
    """The calling thread."""

    def __init__(self) -> None:
        self.delays_exit = not threading.current_thread().daemon
        watch()


def watch() -> None:
    """Registers a function for the end of the main thread. Each thread that acquires calls this."""
    global _is_behind_pools
    # The function that is registered last runs first. That of the pools waits for their threads.
    pools = "concurrent.futures.thread" in sys.modules
    if _is_behind_pools is None or pools > _is_behind_pools:
        _is_behind_pools = pools
        register = getattr(threading, "_register_atexit", None)
        if register is not None:
            try:
                register(_main_has_ended)
            except RuntimeError:
                # Python refuses the function once the main thread has ended.
                _native.note_main_thread_ended()


def _main_has_ended() -> None:
    if _green.here() is not None or not others():
        return
    if getattr(sys, "last_type", None) is KeyboardInterrupt:
        # Ctrl-C is meant for the whole program, and not only for the main thread.
        _end_waits()
    _native.note_main_thread_ended()


def _end_waits() -> None:
    """Ends every wait with `ClosedError`. Leases are kept until their holders release them."""
    from fencelock._shared import live

    for client in list(live):
        client._native.begin_close(_native.Port(), 0, NO_LIMIT)


def others() -> list[threading.Thread]:
    """Returns the threads for which Python waits at its exit."""
    main = threading.main_thread()
    return [one for one in threading.enumerate() if not one.daemon and one is not main]


def check_wait(lock: LockBase[Any]) -> None:
    """Checks the calling thread's wait. The native module calls this after the main thread's end.

    Raises:
        WouldDeadlockError: No thread that keeps the program alive can ever go on.
    """
    _waits[threading.get_ident()] = lock
    # The threads are read first: one that ends later may release a lease before it does.
    threads, waits = others(), _waits.copy()
    unattended = _unattended(waits)
    blocker = _blocker(lock, unattended)
    if blocker is None:
        return
    now = time.monotonic()
    is_overdue = now - _blocking_since.setdefault(blocker, now) >= DAEMON_GRACE
    is_stuck = all(one.ident in waits and _blocker(waits[one.ident], unattended) for one in threads)
    if is_stuck and (is_overdue or not _has_daemon_threads()):
        raise WouldDeadlockError(
            f"lock {blocker.name!r}: this process holds it, but the main thread has ended and all "
            "other threads wait for locks, so this wait would never end; release it in a `with` "
            "block, or give the wait a timeout if a daemon thread releases it",
            lock=blocker.name,
        )
    if is_overdue and blocker not in _logged:
        _logged.add(blocker)
        _events.logger.warning(
            "lock %r: a thread waits for it, and the thread that acquired it has ended or waits "
            "too; the program can't end until another thread releases it",
            blocker.name,
            extra=_events.about(blocker.name, fence=blocker.fence),
        )


def end_wait() -> None:
    """Forgets the wait that `check_wait` has noted for the calling thread."""
    _waits.pop(threading.get_ident(), None)


def _unattended(waiting: Collection[int | None]) -> list[LeaseBase]:
    """Returns the leases that never end by themselves, of threads that have ended or wait."""
    inactive = {None, threading.main_thread().ident, *waiting}
    return [
        lease
        for known in leases.copy()
        if (lease := known()) is not None and lease._native.thread in inactive
        if lease._lock.renew and lease._lock.max_hold is None and lease.is_held()
    ]


def _blocker(wanted: LockBase[Any], held: list[LeaseBase]) -> LeaseBase | None:
    """Returns one of these leases if they alone keep a lock, or one of several, from its waiter."""
    for lock in (wanted, *wanted._others):
        rivals = [
            lease
            for lease in held
            if lease._lock._key == lock._key and not (lock.shared and lease._lock.shared)
        ]
        taken = sum(1 if lease._lock.slots else lock.slots or 1 for lease in rivals)
        if taken >= (lock.slots or 1):
            return rivals[0]
    return None


def _has_daemon_threads() -> bool:
    """Whether the program has a daemon thread, to which it may have passed a lease."""
    return any(
        one.daemon and not one.name.startswith("fencelock-") for one in threading.enumerate()
    )


caller = _Caller()
