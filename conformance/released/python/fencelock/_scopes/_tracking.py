from __future__ import annotations
import inspect
import sys
import threading
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType
from typing import TYPE_CHECKING, Any, TypeAlias
from weakref import ref
from fencelock._process import _ending, _greenlets
from fencelock._process._leases import LockKey, ThreadLeases
from fencelock._scopes._entries import frame_info_of
from fencelock.errors import WouldDeadlockError, WouldDeadlockTimeoutError
if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase
CallerId: TypeAlias = 'tuple[ThreadLeases, ref[object] | None, ref[object] | None]'
_EXECUTOR_PACKAGES = {'anyio', 'asgiref', 'asyncio', 'concurrent', 'threading', 'trio'}

class _ThisThread(threading.local):

    def __init__(self) -> None:
        self.leases = ThreadLeases()
        _ending.register_exit_hook()
this_thread = _ThisThread()
Scope: TypeAlias = 'tuple[CallerId, ref[LeaseBase], Scope | None]'
_current_scope: ContextVar[Scope | None] = ContextVar('fencelock_inside', default=None)

def begin_scope(lease: LeaseBase, caller_id: CallerId) -> None:
    ...

def end_scope(lease: LeaseBase) -> None:
    ...

def enclosing_leases(key: LockKey | None=None) -> Iterator[LeaseBase]:
    ...

def deadlock_error(message: str, key: LockKey, *, has_timeout: bool) -> WouldDeadlockError:
    ...

def check_not_nested(key: LockKey, *, has_timeout: bool) -> None:
    ...

def check_holder_not_blocked(key: LockKey, *, has_timeout: bool) -> None:
    ...

def _can_end_elsewhere(lease: LeaseBase) -> bool:
    ...

def current_caller(task: object=None) -> CallerId:
    ...

def is_in_event_loop() -> bool:
    ...

def trio_task() -> object:
    ...

def _is_in_asyncio() -> bool:
    ...

def is_in_signal_handler() -> bool:
    ...
