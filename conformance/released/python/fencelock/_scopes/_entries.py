from __future__ import annotations
import contextlib
import inspect
import sys
from collections.abc import Callable, Hashable
from types import FrameType
from typing import TYPE_CHECKING, Protocol, TypeAlias, TypeVar
from fencelock._process._no_gil import NO_GIL
from fencelock.errors import NotHeldError
if TYPE_CHECKING:
    from fencelock._scopes._tracking import CallerId

class SupportsIsHeld(Protocol):

    def is_held(self) -> bool:
        ...

class FrameInfo:
    __slots__ = ('_is_in_coroutine', 'flags', 'frame', 'owner', 'package')

    def __init__(self, entering: FrameType | None, *, with_owner: bool=True) -> None:
        self.frame = frame = find_with_frame(entering)
        self.flags = 0 if frame is None else frame.f_code.co_flags
        module = '' if frame is None else str(frame.f_globals.get('__name__'))
        self.package = module.partition('.')[0]
        self.owner = _frame_self(frame) if with_owner else None
        self._is_in_coroutine = NO_GIL and _is_in_coroutine(frame)

    def site(self, caller: CallerId | None) -> Hashable:
        ...

    def _is_outside_task(self) -> bool:
        ...

    def is_on_stack(self) -> bool:
        ...
HeldT = TypeVar('HeldT', bound=SupportsIsHeld)
Entry: TypeAlias = tuple[FrameType | None, HeldT, FrameInfo | None, 'CallerId | None', Hashable]

class Entries(dict[int, Entry[HeldT]]):
    _keys_by_site: dict[Hashable, list[int]] | None = None

    def index(self, key: int, entering: FrameType | None, caller: CallerId) -> Hashable:
        ...

    def find_exiting(self, name: str, current_caller: Callable[[], CallerId]) -> Entry[HeldT]:
        ...

    def remove(self, entry: Entry[HeldT]) -> None:
        ...

def _search(newest_first: list[Entry[HeldT]], name: str, exiting: FrameInfo, caller: CallerId) -> Entry[HeldT]:
    ...

def _find_by_task(newest_first: list[Entry[HeldT]], caller: CallerId) -> Entry[HeldT] | None:
    ...

def _is_task(caller: CallerId | None) -> bool:
    ...

def _site_of(entry: Entry[HeldT]) -> Hashable:
    ...

def frame_info_of(entry: Entry[HeldT]) -> FrameInfo:
    ...

def find_with_frame(frame: FrameType | None) -> FrameType | None:
    ...

def _is_in_coroutine(frame: FrameType | None) -> bool:
    ...

def _frame_self(frame: FrameType | None) -> object:
    ...
_CONTEXTLIB_GLOBALS = vars(contextlib)
_CONTEXT_MANAGER_METHODS = {'__enter__', '__exit__', '__aenter__', '__aexit__'}
_RESUMABLE = inspect.CO_GENERATOR | inspect.CO_COROUTINE | inspect.CO_ASYNC_GENERATOR
