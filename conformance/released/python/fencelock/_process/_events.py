from __future__ import annotations
import itertools
import logging
import sys
import threading
import traceback
from collections import deque
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, TypeVar
from weakref import WeakValueDictionary
from fencelock import _native
from fencelock._process import _forks, _greenlets
if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase
LeaseT = TypeVar('LeaseT', bound='LeaseBase')
logger = logging.getLogger('fencelock')
started_generation = 0
_thread: threading.Thread | None = None
_start_tickets = itertools.count()
_has_start_failed = False
_watched_leases: WeakValueDictionary[int, LeaseBase] = WeakValueDictionary()
_start_hooks: list[Callable[[], None]] = []
_exit_hooks: list[Callable[[], None]] = []
_stop_hooks: list[Callable[[], None]] = []

def at_start(function: Callable[[], None]) -> Callable[[], None]:
    ...

def at_exit(function: Callable[[], None]) -> Callable[[], None]:
    ...

def at_stop(function: Callable[[], None]) -> Callable[[], None]:
    ...

def start() -> None:
    ...

def run_exit_hooks() -> None:
    ...

def stop() -> None:
    ...

def watch_lease(lease: LeaseBase, callback_id: int) -> None:
    ...

def _dispatch_events() -> None:
    ...

def _next_event() -> _native._Event | None:
    ...

def _notify_lost(callback_id: int) -> None:
    ...

def run_callback(callback: Callable[[LeaseT], object], lease: LeaseT) -> None:
    ...

def log_extra(lock: str | None, **fields: object) -> dict[str, object]:
    ...

def _is_number(name: str, text: str) -> bool:
    ...

def _log(level: int, message: str, raw_fields: list[tuple[str, str]]) -> None:
    ...

def log_now(events: list[_native._LogEvent]) -> None:
    ...

def _sync_log_level() -> None:
    ...

def _reset_thread_state() -> None:
    ...

@_forks.after_fork
def _after_fork() -> None:
    ...
