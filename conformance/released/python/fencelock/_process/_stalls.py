from __future__ import annotations
import threading
from collections.abc import Collection
from dataclasses import dataclass, field
from types import FrameType
from typing import TYPE_CHECKING, Any
from fencelock._process import _frames
if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase, LockBase

class Wait:

    def __init__(self, lock: LockBase[Any]) -> None:
        self.lock = lock
        self.thread = threading.current_thread()
        self.error: Exception | None = None

    def fail(self, error: Exception) -> None:
        ...

class LoopWait(Wait):

    def count_operations(self) -> int:
        ...

    def count_tasks(self) -> int | None:
        ...

    def is_opaque(self) -> bool:
        ...

@dataclass
class Stall:
    waits: list[Wait] = field(default_factory=list)
    frame: FrameType | None = None
    joins: threading.Thread | None = None
    can_be_woken: bool = False
    is_certain: bool = True

def classify_thread(waits: list[Wait], frame: FrameType | None) -> Stall | None:
    ...

def find_blockers(stalls: dict[threading.Thread, Stall], leases: Collection[LeaseBase]) -> dict[Wait, LeaseBase]:
    ...

def _find_blocker(wanted: LockBase[Any], held: Collection[LeaseBase]) -> LeaseBase | None:
    ...
