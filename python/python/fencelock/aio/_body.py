"""The body of an `async with`: a lost lease cancels it as `asyncio.timeout` cancels its own."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any

from fencelock.aio._port import here

if TYPE_CHECKING:
    from fencelock import _native
    from fencelock.aio._port import Waiting


class Body:
    """The body of an `async with`. A loss cancels the task that entered it."""

    __slots__ = ("_cancelled", "_cancelling", "_number", "_task", "_waiting")

    def __init__(self, task: asyncio.Task[Any] | None, lease: _native.Lease | None) -> None:
        """Begins the body in the running task. If a lease is given, its loss cancels the task."""
        self._task = task
        # The requests to cancel, now and at the end, show whether the program made another one.
        self._cancelling = 0 if task is None else task.cancelling()
        self._cancelled = False
        self._waiting: Waiting | None = None
        if task is not None and lease is not None:
            self._watch(task.get_loop(), lease)

    def _watch(self, loop: asyncio.AbstractEventLoop, lease: _native.Lease) -> None:
        port = here(loop)
        # This does not keep the port itself, which must end with its loop.
        self._waiting, self._number = port.waiting, next(port.numbers)
        self._waiting[self._number] = self
        lease.watch_loss(port.native, self._number)

    def done(self) -> bool:
        """Never true: a body that ends removes itself."""
        return False

    def set_result(self, reason: str) -> None:
        """Receives the loss of the lease."""
        self.lost(reason)

    def set_exception(self, failure: BaseException) -> None:
        """Never called, as a watch can't fail."""

    def lost(self, _reason: str) -> None:
        """Ends the body, unless it has ended."""
        if self._task is not None:
            self._cancelled = True
            self._task.cancel()

    def end(self, exc: BaseException | None) -> bool:
        """Ends the body. Returns whether only the loss cancelled it."""
        if self._waiting is not None:
            self._waiting.pop(self._number, None)
        task, self._task = self._task, None
        if task is None or not self._cancelled:
            return False
        others = task.uncancel() > self._cancelling
        return not others and isinstance(exc, asyncio.CancelledError)
