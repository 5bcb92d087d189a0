from __future__ import annotations
import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any
from fencelock.aio._port import get_port, running_loop
if TYPE_CHECKING:
    from fencelock import _native
    from fencelock.aio._port import Receivers

class CancelOnLoss:
    __slots__ = ('_cancel_count_at_entry', '_cancelled', '_operation_id', '_receivers', '_task')

    def __init__(self, task: asyncio.Task[Any] | None, lease: _native.Lease | None) -> None:
        """Starts watching `lease` for `task`. If either is None, nothing is ever cancelled."""
        self._task = task
        self._cancel_count_at_entry = 0 if task is None else task.cancelling()
        self._cancelled = False
        self._receivers: Receivers | None = None
        if task is not None and lease is not None:
            self._watch(task.get_loop(), lease)

    def _watch(self, loop: asyncio.AbstractEventLoop, lease: _native.Lease) -> None:
        ...

    def also_watch(self, leases: Iterable[_native.Lease]) -> None:
        ...

    def done(self) -> bool:
        ...

    def set_result(self, reason: str) -> None:
        ...

    def set_exception(self, failure: BaseException) -> None:
        ...

    def cancel_block(self, _reason: str) -> None:
        ...

    def end(self, exc: BaseException | None) -> bool:
        ...
