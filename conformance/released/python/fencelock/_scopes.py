from __future__ import annotations
import contextlib
import inspect
import itertools
import sys
import threading
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeAlias, TypeVar
from weakref import ref
from fencelock import _ending, _greenlets
from fencelock.errors import NotHeldError, WouldDeadlockError, WouldDeadlockTimeoutError
if TYPE_CHECKING:
    from fencelock._base import LeaseBase

class SupportsIsHeld(Protocol):

    def is_held(self) -> bool:
        ...
HeldT = TypeVar('HeldT', bound=SupportsIsHeld)
Entry: TypeAlias = 'tuple[FrameType | None, HeldT, FrameInfo | None]'
LockKey: TypeAlias = tuple[str, str, str]
CallerId: TypeAlias = 'tuple[int, ref[object] | None, ref[object] | None]'

class FrameInfo:
    __slots__ = ('frame', 'is_generator', 'module', 'owner')

    def __init__(self, entering: FrameType | None, *, with_owner: bool=True) -> None:
        self.frame = frame = find_with_frame(entering)
        self.module = None if frame is None else frame.f_globals.get('__name__')
        self.is_generator = frame is not None and frame.f_code.co_flags & inspect.CO_GENERATOR != 0
        self.owner = _frame_self(frame) if with_owner else None

class Entries(Generic[HeldT]):
    __slots__ = ('_name', 'inside')

    def __init__(self, name: str) -> None:
        self._name = name
        self.inside: list[Entry[HeldT]] = []

    def find_exiting(self) -> Entry[HeldT]:
        ...

    def remove(self, entry: Entry[HeldT]) -> None:
        ...

    def _find_by_frame(self, frame: FrameType | None) -> Entry[HeldT]:
        ...

def find_with_frame(frame: FrameType | None) -> FrameType | None:
    ...

def _frame_self(frame: FrameType | None) -> object:
    ...
_CONTEXTLIB_GLOBALS = vars(contextlib)
_CONTEXT_MANAGER_METHODS = {'__enter__', '__exit__', '__aenter__', '__aexit__'}
_EXECUTOR_PACKAGES = {'anyio', 'asgiref', 'asyncio', 'concurrent', 'threading', 'trio'}

class _ThreadNumber(threading.local):
    numbers = itertools.count()

    def __init__(self) -> None:
        self.number = next(self.numbers)
        _ending.register_exit_hook()
this_thread = _ThreadNumber()
Scope: TypeAlias = 'tuple[LockKey, CallerId, ref[LeaseBase], Scope | None]'
_current_scope: ContextVar[Scope | None] = ContextVar('fencelock_inside', default=None)
innermost_scope = _current_scope.get
task_scopes: dict[LockKey, tuple[CallerId, ref[LeaseBase]]] = {}

def begin_scope(lease: LeaseBase, caller_id: CallerId) -> None:
    ...

def end_scope(lease: LeaseBase) -> None:
    ...

def deadlock_error(message: str, key: LockKey, *, has_timeout: bool) -> WouldDeadlockError:
    ...

def check_not_nested(key: LockKey, *, has_timeout: bool) -> None:
    ...

def check_holder_not_blocked(key: LockKey, *, has_timeout: bool) -> None:
    ...

def enclosing_leases() -> Iterator[LeaseBase]:
    ...

def _can_end_elsewhere(lease: LeaseBase | None) -> bool:
    ...

def _is_held_indefinitely(lease: LeaseBase | None) -> bool:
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
