from __future__ import annotations
import functools
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Final, TypeVar
from fencelock import _forks
LockT = TypeVar('LockT')
PlaceT = TypeVar('PlaceT')
LeaseT = TypeVar('LeaseT')
NO_GIL: Final = 'free-threading' in sys.version
_parked: dict[int, FrameType] = {}
_examiners: list[None] = []

def parking(take: Callable[[LockT, float | None, PlaceT], LeaseT]) -> Callable[[LockT, float | None, PlaceT], LeaseT]:
    ...

@contextmanager
def parked() -> Iterator[dict[int, FrameType]]:
    ...
_forks.after_fork(_parked.clear)
_forks.after_fork(_examiners.clear)
