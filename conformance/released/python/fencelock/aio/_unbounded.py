from __future__ import annotations
import asyncio
import contextlib
from typing import TYPE_CHECKING, Any
from weakref import ref
from fencelock import _native
from fencelock._process import _ending
from fencelock._process._no_gil import NO_GIL
from fencelock._process._stalls import LoopWait
from fencelock.aio import _port
if TYPE_CHECKING:
    from fencelock._api._base import LockBase

class _TaskWait(LoopWait):

    def __init__(self, lock: LockBase[Any]) -> None:
        super().__init__(lock)
        self._loop = _port.running_loop()
        self._future: _port.Future | None = None

    def set_future(self, future: _port.Future) -> None:
        ...

    def fail(self, error: Exception) -> None:
        ...

    def count_operations(self) -> int:
        ...

    def count_tasks(self) -> int | None:
        ...

    def is_opaque(self) -> bool:
        ...

async def acquire(lock: LockBase[Any]) -> _native.Lease:
    ...
