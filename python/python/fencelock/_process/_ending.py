"""Fails deadlocked waits that would keep the program from exiting.

After the main thread has ended, Python waits for the other threads. If they all wait for locks that
this process holds, or for each other, the program would keep the locks forever. A watcher thread
then fails the waits. No lease is released here, since any thread may be working under it.
"""

from __future__ import annotations

import contextlib
import sys
import threading
import time
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary, WeakSet, ref

from fencelock import _native
from fencelock._process import _events, _forks, _frames, _greenlets, _leases, _stalls
from fencelock._process._clients import live_clients
from fencelock._process._stalls import LoopWait, Stall, Wait
from fencelock.errors import WouldDeadlockError

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase, LockBase

_ENDLESS_GRACE: Final = 1e9
"""A grace period that is effectively infinite, in seconds."""

DAEMON_GRACE = 10.0
"""How many seconds a daemon thread gets to release a lease that blocks the program's exit."""

_CHECK_INTERVAL: Final = 0.25
"""The seconds between the watcher's checks."""

_REQUIRED_REPEATS: Final = 3
"""How many checks in a row must find the same stalls. A woken thread looks stalled until it runs.
"""

loop_waits: set[ref[LoopWait]] = set()
"""The waits without a timeout of all tasks that run outside the main thread."""

_waits: dict[int, Wait] = {}
"""The blocking waits without a timeout, by thread id. Filled only after the main thread ends."""

_is_registered_after_pools: bool | None = None
"""Whether `concurrent.futures` was imported when our exit hook was last registered; None if the
hook has not been registered.
"""

_forks.after_fork(_waits.clear)
_forks.after_fork(loop_waits.clear)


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
                _start_watcher()


def _on_main_thread_end() -> None:
    if _greenlets.current_hub() is not None or not non_daemon_threads():
        return
    if getattr(sys, "last_type", None) is KeyboardInterrupt:
        # Ctrl-C should stop the whole program, not only the main thread.
        _close_clients()
    _start_watcher()


def _close_clients() -> None:
    """Ends every wait with `ClosedError`. Leases are kept until their holders release them."""
    for client in list(live_clients):
        client._native.begin_close(_native.Port(), 0, _ENDLESS_GRACE)


def non_daemon_threads() -> list[threading.Thread]:
    """Returns the non-daemon threads other than the main thread, which Python joins at exit."""
    main = threading.main_thread()
    return [other for other in threading.enumerate() if not other.daemon and other is not main]


def check_wait(lock: LockBase[Any]) -> None:
    """Registers or polls this thread's wait. The extension calls it after the main thread ends.

    Raises:
        WouldDeadlockError: The watcher has found that the wait would never end.
    """
    error = _waits.setdefault(threading.get_ident(), Wait(lock)).error
    if error is not None:
        raise error


def end_wait() -> None:
    """Unregisters the wait that `check_wait` registered for the calling thread."""
    _waits.pop(threading.get_ident(), None)


def _start_watcher() -> None:
    _native.note_main_thread_ended()
    if not any(other.name == _Watcher.NAME for other in threading.enumerate()):
        # The system may refuse another thread. Locks work without the watcher.
        with contextlib.suppress(RuntimeError):
            _greenlets.start_daemon(_Watcher().run, _Watcher.NAME)


class _Watcher:
    """Looks for deadlocked waits periodically, once the main thread has ended."""

    NAME: Final = "fencelock-ending"

    def __init__(self) -> None:
        self._blocking_since: WeakKeyDictionary[LeaseBase, float] = WeakKeyDictionary()
        self._logged_blockers: WeakSet[LeaseBase] = WeakSet()
        self._last_stalls: list[Stall] = []
        self._same_stalls_count = 0

    def run(self) -> None:
        """Checks the waits until no non-daemon thread is left."""
        while non_daemon_threads():
            time.sleep(_CHECK_INTERVAL)
            # An event loop that wakes up may change a collection while `_check` iterates over it.
            with contextlib.suppress(RuntimeError):
                self._check()

    def _check(self) -> None:
        waits = [*_waits.copy().values(), *filter(None, (weak() for weak in loop_waits.copy()))]
        if not waits:
            self._last_stalls = []
            return
        # Read the threads before the leases: a thread may release a lease just before it ends.
        main, frames = threading.main_thread(), _frames.current_frames()
        threads = [
            other
            for other in threading.enumerate()
            if other is not main and not _is_fencelock_thread(other)
        ]
        stalls: dict[threading.Thread, Stall] = {}
        for thread in threads:
            own = [wait for wait in waits if wait.thread is thread]
            if stall := _stalls.classify_thread(own, frames.get(thread.ident or 0)):
                stalls[thread] = stall
        unexpiring = [lease for lease in _leases.find_all_held() if lease._is_held_indefinitely()]
        blockers = _stalls.find_blockers(stalls, unexpiring)
        overdue = {wait: lease for wait, lease in blockers.items() if self._is_overdue(lease)}
        non_daemon_stalls = [stalls.get(other) for other in threads if not other.daemon]
        if all(other in stalls and stalls[other].is_certain for other in threads):
            current, deadlocked = list(stalls.values()), blockers
        elif all(stall and (stall.waits or not stall.can_be_woken) for stall in non_daemon_stalls):
            # A daemon thread is still running, and the program may have passed it the lease.
            current, deadlocked = list(filter(None, non_daemon_stalls)), overdue
        else:
            current, deadlocked = [], {}
        self._same_stalls_count = self._same_stalls_count + 1 if current == self._last_stalls else 1
        self._last_stalls = current
        if deadlocked and self._same_stalls_count >= _REQUIRED_REPEATS:
            self._last_stalls = []
            _fail_waits(deadlocked)
        elif not deadlocked:
            self._log_blockers(set(overdue.values()))

    def _is_overdue(self, lease: LeaseBase) -> bool:
        """Whether the lease has blocked a wait for at least `DAEMON_GRACE`."""
        now = time.monotonic()
        return now - self._blocking_since.setdefault(lease, now) >= DAEMON_GRACE

    def _log_blockers(self, blockers: set[LeaseBase]) -> None:
        for lease in blockers - set(self._logged_blockers):
            self._logged_blockers.add(lease)
            _events.logger.warning(
                "lock %r: a thread waits for it, and the thread that acquired it has ended or "
                "waits too; the program can't end until another thread releases it",
                lease.name,
                extra=_events.log_extra(lease.name, fence=lease.fence),
            )


def _fail_waits(blockers: dict[Wait, LeaseBase]) -> None:
    """Fails deadlocked waits with `WouldDeadlockError`.

    If some are blocked by leases of ended threads, only those fail, as that may unblock the rest.
    """
    ended = {None, threading.main_thread().ident}
    first = {wait: lease for wait, lease in blockers.items() if lease._native.thread in ended}
    for wait, lease in (first or blockers).items():
        text = (
            f"lock {lease.name!r}: this process holds it, but the main thread has ended and all "
            "other threads wait, so this wait would never end; release it in a `with` block, or "
            "give the wait a timeout if a daemon thread releases it"
        )
        wait.fail(WouldDeadlockError(text, lock=lease.name))


def _is_fencelock_thread(thread: threading.Thread) -> bool:
    return thread.daemon and thread.name.startswith("fencelock-")


_native.use_hook("check_wait", check_wait)
_native.use_hook("end_wait", end_wait)
