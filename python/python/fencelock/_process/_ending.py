"""Limits the waits that would keep the program from exiting.

After the main thread has ended, Python waits for the other threads, and runs the exit handlers. If
one of them waits without a timeout for a lock that an ended thread still holds, the program would
keep that lock forever. Such a wait fails after `WAIT_LIMIT`. No lease is released here, since any
thread may be working under it.
"""

from __future__ import annotations

import sys
import threading
import time
from typing import TYPE_CHECKING, Any, Final
from weakref import ref

from fencelock import _native
from fencelock._process import _events, _forks, _greenlets, _leases
from fencelock._process._clients import live_clients
from fencelock.errors import WouldDeadlockError

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase, LockBase

WAIT_LIMIT = 20.0
"""For how many seconds the lease of an ended thread may block a wait."""

_CHECK_INTERVAL: Final = 0.25
"""The seconds between the checks of the tasks' waits."""

has_main_ended = False
"""Whether the main thread has ended, so that waits are checked."""


class Wait:
    """A wait for a lock, without a timeout."""

    def __init__(self, lock: LockBase[Any]) -> None:
        self._lock = lock
        self._blocked_since: float | None = None

    def find_error(self) -> WouldDeadlockError | None:
        """Returns the error with which the wait is to fail now, if any. Call it at intervals."""
        lease, now = _find_blocker(self._lock), time.monotonic()
        if lease is None:
            self._blocked_since = None
            return None
        if self._blocked_since is None:
            self._blocked_since = now
        if now - self._blocked_since < WAIT_LIMIT:
            return None
        text = (
            f"lock {lease.name!r}: a thread of this process has ended without releasing it, and "
            f"this wait has kept the program from exiting for {WAIT_LIMIT:g} s; release it in a "
            "`with` block, or give the wait a timeout if another thread releases it later"
        )
        return WouldDeadlockError(text, lock=lease.name)


class LoopWait(Wait):
    """A task's wait. A thread checks it, as trio's loop offers no timers."""

    def fail(self, error: Exception) -> None:
        """Makes the wait raise `error`. Any thread may call this."""
        raise NotImplementedError


loop_waits: set[ref[LoopWait]] = set()
"""The waits without a timeout of all tasks that may outlive the main thread."""

_waits: dict[int, Wait] = {}
"""The blocking waits without a timeout, by thread id. Filled only after the main thread ends."""

_watchers: list[tuple[threading.Thread | None, threading.Event]] = []
"""The threads that check `loop_waits`, each with the event that ends it. A race can start two."""

_is_registered_after_pools: bool | None = None
"""Whether `concurrent.futures` was imported when our exit hook was last registered; None if the
hook has not been registered.
"""


def register_exit_hook() -> None:
    """Registers the hook that runs when the main thread ends. Each acquiring thread calls this."""
    global _is_registered_after_pools
    # The hook registered last runs first. That of `concurrent.futures` joins the pool threads, so
    # ours must be registered again once that module is imported.
    pools = "concurrent.futures.thread" in sys.modules
    if _is_registered_after_pools is None or pools > _is_registered_after_pools:
        _is_registered_after_pools = pools
        register = getattr(threading, "_register_atexit", None)
        if register is not None:
            try:
                register(_on_main_thread_end)
            except RuntimeError:
                # Python refuses new hooks once the main thread has ended.
                _begin_checks()


def _on_main_thread_end() -> None:
    if _greenlets.current_hub() is not None:
        return
    if getattr(sys, "last_type", None) is KeyboardInterrupt and non_daemon_threads():
        # Ctrl-C should stop the whole program, so end every wait with `ClosedError`.
        for client in list(live_clients):
            client._native.begin_close_at_exit(_native.Port(), 0)
    _begin_checks()


def non_daemon_threads() -> list[threading.Thread]:
    """Returns the non-daemon threads other than the main thread, which Python joins at exit."""
    main = threading.main_thread()
    return [other for other in threading.enumerate() if not other.daemon and other is not main]


def _begin_checks() -> None:
    global has_main_ended
    has_main_ended = True
    _native.note_main_thread_ended()
    watch_loop_waits()


def check_wait(lock: LockBase[Any]) -> None:
    """Checks this thread's wait. The extension calls it at intervals after the main thread ends.

    Raises:
        WouldDeadlockError: The lease of an ended thread has blocked the wait for too long.
    """
    if error := _waits.setdefault(threading.get_ident(), Wait(lock)).find_error():
        raise error


def end_wait() -> None:
    """Forgets the wait that `check_wait` has checked for the calling thread."""
    _waits.pop(threading.get_ident(), None)


def watch_loop_waits() -> None:
    """Starts the thread that checks `loop_waits`, if the main thread has ended."""
    if has_main_ended and loop_waits and not _watchers:
        stop = threading.Event()
        try:
            watcher = _greenlets.start_daemon(lambda: _check_loop_waits(stop), "fencelock-ending")
        except RuntimeError:
            # The system may refuse another thread. Locks work without the watcher.
            return
        _watchers.append((watcher, stop))


def _check_loop_waits(stop: threading.Event) -> None:
    while not stop.wait(_CHECK_INTERVAL):
        for weak in loop_waits.copy():
            if (wait := weak()) is not None and (error := wait.find_error()):
                wait.fail(error)


@_events.at_stop
def _stop_watchers() -> None:
    """Ends our threads, as the exit releases no lease while any other thread is left."""
    for watcher, stop in _watchers:
        stop.set()
        if watcher is not None:
            _greenlets.join(watcher, 1)


def _find_blocker(wanted: LockBase[Any]) -> LeaseBase | None:
    """Returns a lease of an ended thread that blocks `wanted`, or another lock of its `lock_all`.

    Returns None if the leases of ended threads are not enough to block any of these locks.
    """
    ended = {None, threading.main_thread().ident}
    by_key: dict[object, list[LeaseBase]] = {}
    for lease in _leases.find_all_held():
        if lease._native.thread in ended and lease._is_held_indefinitely():
            by_key.setdefault(lease._lock._key, []).append(lease)
    for lock in (wanted, *wanted._others):
        conflicting = [
            lease for lease in by_key.get(lock._key, ()) if not (lock.shared and lease._lock.shared)
        ]
        taken = sum(1 if lease._lock.slots else lock.slots or 1 for lease in conflicting)
        if taken >= (lock.slots or 1):
            return conflicting[0]
    return None


@_forks.after_fork
def _after_fork() -> None:
    global has_main_ended
    has_main_ended = False
    _waits.clear()
    loop_waits.clear()
    _watchers.clear()


_native.use_hook("check_wait", check_wait)
_native.use_hook("end_wait", end_wait)
