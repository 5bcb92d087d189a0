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
from fencelock import _ending, _green
from fencelock.errors import NotHeldError, WouldDeadlockError, WouldDeadlockTimeoutError
if TYPE_CHECKING:
    from fencelock._shared import LeaseBase

class Holding(Protocol):

    def is_held(self) -> bool:
        ...
Held = TypeVar('Held', bound=Holding)
Entry: TypeAlias = 'tuple[FrameType | None, Held, Origin | None]'
Key: TypeAlias = tuple[str, str, str]
Place: TypeAlias = 'tuple[int, ref[object] | None, ref[object] | None]'

class Origin:
    __slots__ = ('frame', 'is_generator', 'module', 'owner')

    def __init__(self, entering: FrameType | None, *, with_owner: bool=True) -> None:
        self.frame = frame = statement(entering)
        self.module = None if frame is None else frame.f_globals.get('__name__')
        self.is_generator = frame is not None and frame.f_code.co_flags & inspect.CO_GENERATOR != 0
        self.owner = _owner(frame) if with_owner else None

class Entries(Generic[Held]):
    __slots__ = ('_name', 'inside')

    def __init__(self, name: str) -> None:
        self._name = name
        self.inside: list[Entry[Held]] = []

    def entry(self) -> Entry[Held]:
        ...

    def end(self, entry: Entry[Held]) -> None:
        ...

    def _entry_of(self, frame: FrameType | None) -> Entry[Held]:
        ...

def statement(frame: FrameType | None) -> FrameType | None:
    ...

def _owner(frame: FrameType | None) -> object:
    ...
_CONTEXTLIB = vars(contextlib)
_PASSING_ON = {'__enter__', '__exit__', '__aenter__', '__aexit__'}
_RUNNING_OTHERS = {'anyio', 'asgiref', 'asyncio', 'concurrent', 'threading', 'trio'}

class _Thread(threading.local):
    numbers = itertools.count()

    def __init__(self) -> None:
        self.number = next(self.numbers)
        _ending.watch()
this_thread = _Thread()
Scope: TypeAlias = 'tuple[Key, Place, ref[LeaseBase], Scope | None]'
_inside: ContextVar[Scope | None] = ContextVar('fencelock_inside', default=None)
innermost = _inside.get
in_tasks: dict[Key, tuple[Place, ref[LeaseBase]]] = {}

def begin_scope(lease: LeaseBase, place: Place) -> None:
    ...

def end_scope(lease: LeaseBase) -> None:
    ...

def would_deadlock(message: str, key: Key, *, limited: bool) -> WouldDeadlockError:
    ...

def refuse_inner(key: Key, *, limited: bool) -> None:
    ...

def refuse_to_block_holder(key: Key, *, limited: bool) -> None:
    ...

def surrounding() -> Iterator[LeaseBase]:
    ...

def _others_may_end(lease: LeaseBase | None) -> bool:
    ...

def _waits_for_its_end(lease: LeaseBase | None) -> bool:
    ...

def here(task: object=None) -> Place:
    ...

def in_event_loop() -> bool:
    ...

def trio_task() -> object:
    ...

def _in_asyncio() -> bool:
    ...

def in_signal_handler() -> bool:
    ...
