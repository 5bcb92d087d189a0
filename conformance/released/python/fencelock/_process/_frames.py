from __future__ import annotations
import selectors
import sys
import threading
from types import FrameType
from typing import Final
from fencelock._process._no_gil import NO_GIL
_TRIO_LONGEST_SLEEP: Final = 24 * 60 * 60

def current_frames() -> dict[int, FrameType]:
    ...

def joined_thread(frame: FrameType) -> threading.Thread | None:
    ...

def is_waiting_on_condition(frame: FrameType) -> bool:
    ...

def is_idle_loop(frame: FrameType, ports: int) -> bool:
    ...
