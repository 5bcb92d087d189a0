from __future__ import annotations
import gc
import sys
import threading
import time
from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from types import FrameType, FunctionType, ModuleType
from typing import TYPE_CHECKING, Final
from fencelock import _events, _green, _native
from fencelock._no_gil import NO_GIL, parked
if TYPE_CHECKING:
    from fencelock._scopes import Key
    from fencelock._shared import LeaseBase
LOOK_AGAIN: Final = 0.5
LOOK_AGAIN_LATER: Final = 30.0
NO_LIMIT: Final = 1000000000.0
DEPTH: Final = 4
_SHARED = (type, ModuleType, FunctionType)
waiting_code: object = None
wrapping_code: object = None
_is_behind_pools: bool | None = None

def watch() -> None:
    ...

def _main_has_ended() -> None:
    ...

def _end_waits() -> None:
    ...

def _look() -> None:
    ...

def _examine(before: dict[int, FrameType] | None) -> dict[int, FrameType] | None:
    ...

def _readable_frames() -> AbstractContextManager[dict[int, FrameType]]:
    ...

def others() -> list[threading.Thread]:
    ...

def _waits(frames: dict[int, FrameType]) -> dict[int, FrameType] | None:
    ...

def _keys(frame: FrameType) -> Iterable[Key]:
    ...

def _left(waits: dict[int, FrameType], frames: dict[int, FrameType]) -> list[LeaseBase]:
    ...

def _give_back(leases: list[LeaseBase]) -> None:
    ...

def _own_threads() -> set[int | None]:
    ...

def _in_hand(frame: FrameType | None) -> Iterable[object]:
    ...
