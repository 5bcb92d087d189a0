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
_ENDLESS_GRACE: Final = 1000000000.0
DAEMON_GRACE = 10.0
_CHECK_INTERVAL: Final = 0.25
_REQUIRED_REPEATS: Final = 3
loop_waits: set[ref[LoopWait]] = set()
_waits: dict[int, Wait] = {}
_is_registered_after_pools: bool | None = None
_forks.after_fork(_waits.clear)
_forks.after_fork(loop_waits.clear)

def register_exit_hook() -> None:
    ...

def _on_main_thread_end() -> None:
    ...

def _close_clients() -> None:
    ...

def non_daemon_threads() -> list[threading.Thread]:
    ...

def check_wait(lock: LockBase[Any]) -> None:
    ...

def end_wait() -> None:
    ...

def _start_watcher() -> None:
    ...

class _Watcher:
    NAME: Final = 'fencelock-ending'

    def __init__(self) -> None:
        self._blocking_since: WeakKeyDictionary[LeaseBase, float] = WeakKeyDictionary()
        self._logged_blockers: WeakSet[LeaseBase] = WeakSet()
        self._last_stalls: list[Stall] = []
        self._same_stalls_count = 0

    def run(self) -> None:
        ...

    def _check(self) -> None:
        ...

    def _is_overdue(self, lease: LeaseBase) -> bool:
        ...

    def _log_blockers(self, blockers: set[LeaseBase]) -> None:
        ...

def _fail_waits(blockers: dict[Wait, LeaseBase]) -> None:
    ...

def _is_fencelock_thread(thread: threading.Thread) -> bool:
    ...
