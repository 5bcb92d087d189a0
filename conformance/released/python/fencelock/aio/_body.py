from __future__ import annotations
import asyncio
from typing import TYPE_CHECKING, Any
from fencelock.aio._port import here
if TYPE_CHECKING:
    from fencelock import _native
    from fencelock.aio._port import Waiting

class Body:
    __slots__ = ('_cancelled', '_cancelling', '_number', '_task', '_waiting')

    def __init__(self, task: asyncio.Task[Any] | None, lease: _native.Lease | None) -> None:
        """Begins the body in the running task. If a lease is given, its loss cancels the task."""
        self._task = task
        self._cancelling = 0 if task is None else task.cancelling()
        self._cancelled = False
        self._waiting: Waiting | None = None
        if task is not None and lease is not None:
            self._watch(task.get_loop(), lease)

    def _watch(self, loop: asyncio.AbstractEventLoop, lease: _native.Lease) -> None:
        ...

    def done(self) -> bool:
        ...

    def set_result(self, reason: str) -> None:
        ...

    def set_exception(self, failure: BaseException) -> None:
        ...

    def lost(self, _reason: str) -> None:
        ...

    def end(self, exc: BaseException | None) -> bool:
        ...
