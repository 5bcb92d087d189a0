from __future__ import annotations
import itertools
import logging
import threading
import traceback
from collections import deque
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, TypeVar
from weakref import WeakValueDictionary
from fencelock import _forks, _green, _native
if TYPE_CHECKING:
    from fencelock._shared import LeaseBase
    from fencelock.lease import Lease
LeaseT = TypeVar('LeaseT', bound='LeaseBase')
logger = logging.getLogger('fencelock')
running = 0
_thread: threading.Thread | None = None
_ticket = itertools.count()
_watched: WeakValueDictionary[int, Lease] = WeakValueDictionary()
_starting: list[Callable[[], None]] = []
_stopping: list[Callable[[], None]] = []

def at_start(function: Callable[[], None]) -> Callable[[], None]:
    ...

def at_stop(function: Callable[[], None]) -> Callable[[], None]:
    ...

def start() -> None:
    ...

def stop() -> None:
    ...

def watch(lease: Lease, number: int) -> None:
    ...

def _run() -> None:
    ...

def _next() -> _native._Event | None:
    ...

def _tell(number: int) -> None:
    ...

def call(callback: Callable[[LeaseT], object], lease: LeaseT) -> None:
    ...

def about(lock: str | None, **fields: object) -> dict[str, object]:
    ...

def _is_number(name: str, text: str) -> bool:
    ...

def _log(level: int, message: str, texts: list[tuple[str, str]]) -> None:
    ...

def _follow_level() -> None:
    ...

def _begin_anew() -> None:
    ...

@_forks.after_fork
def _after_fork() -> None:
    ...
