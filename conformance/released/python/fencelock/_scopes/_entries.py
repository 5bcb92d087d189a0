from __future__ import annotations
import contextlib
import inspect
import sys
from types import FrameType
from typing import Protocol, TypeAlias, TypeVar
from fencelock.errors import NotHeldError

class SupportsIsHeld(Protocol):

    def is_held(self) -> bool:
        ...

class FrameInfo:
    __slots__ = ('frame', 'is_generator', 'module', 'owner')

    def __init__(self, entering: FrameType | None, *, with_owner: bool=True) -> None:
        self.frame = frame = find_with_frame(entering)
        self.module = None if frame is None else frame.f_globals.get('__name__')
        self.is_generator = frame is not None and frame.f_code.co_flags & inspect.CO_GENERATOR != 0
        self.owner = _frame_self(frame) if with_owner else None
HeldT = TypeVar('HeldT', bound=SupportsIsHeld)
Entry: TypeAlias = tuple[FrameType | None, HeldT, FrameInfo | None]

def find_exiting(entries: list[Entry[HeldT]], name: str) -> Entry[HeldT]:
    ...

def remove_entry(entries: list[Entry[HeldT]], entry: Entry[HeldT]) -> None:
    ...

def _find_by_frame(inside: list[Entry[HeldT]], name: str, frame: FrameType | None) -> Entry[HeldT]:
    ...

def find_with_frame(frame: FrameType | None) -> FrameType | None:
    ...

def _frame_self(frame: FrameType | None) -> object:
    ...
_CONTEXTLIB_GLOBALS = vars(contextlib)
_CONTEXT_MANAGER_METHODS = {'__enter__', '__exit__', '__aenter__', '__aexit__'}
