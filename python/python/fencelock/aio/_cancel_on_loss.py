"""Cancels an `async with` block when its lease is lost, in the manner of `asyncio.timeout`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from fencelock.aio._port import get_port, running_loop

if TYPE_CHECKING:
    from fencelock import _native
    from fencelock.aio._port import Receivers


class CancelOnLoss:
    """Cancels the task that entered an `async with` block if the block's lease is lost."""

    __slots__ = ("_cancel_count_at_entry", "_cancelled", "_operation_id", "_receivers", "_task")

    def __init__(self, task: asyncio.Task[Any] | None, lease: _native.Lease | None) -> None:
        """Starts watching `lease` for `task`. If either is None, nothing is ever cancelled."""
        self._task = task
        # `end` compares this count of cancel requests to see whether the program also cancelled.
        self._cancel_count_at_entry = 0 if task is None else task.cancelling()
        self._cancelled = False
        self._receivers: Receivers | None = None
        if task is not None and lease is not None:
            self._watch(task.get_loop(), lease)

    def _watch(self, loop: asyncio.AbstractEventLoop, lease: _native.Lease) -> None:
        port = get_port(loop)
        # Keep only the table, not the port, which must be dropped with its loop.
        self._receivers, self._operation_id = port.receivers, next(port.operation_ids)
        self._receivers[self._operation_id] = self
        lease.watch_loss(port.native, self._operation_id)

    def also_watch(self, leases: Iterable[_native.Lease]) -> None:
        """Makes the loss of any of these leases cancel the block, if a lease is watched."""
        if self._receivers is not None:
            port = get_port(running_loop())
            for lease in leases:
                lease.watch_loss(port.native, self._operation_id)

    def done(self) -> bool:
        """Always False: `end` unregisters this receiver instead."""
        return False

    def set_result(self, reason: str) -> None:
        """Handles the engine's report that the lease is lost."""
        self.cancel_block(reason)

    def set_exception(self, failure: BaseException) -> None:
        """Never called, as a watch can't fail."""

    def cancel_block(self, _reason: str) -> None:
        """Cancels the block, unless it has already ended."""
        if self._task is not None:
            self._cancelled = True
            self._task.cancel()

    def end(self, exc: BaseException | None) -> bool:
        """Stops watching. Returns whether the loss, and nothing else, cancelled the block."""
        if self._receivers is not None:
            self._receivers.pop(self._operation_id, None)
        task, self._task = self._task, None
        if task is None or not self._cancelled:
            return False
        also_cancelled = task.uncancel() > self._cancel_count_at_entry
        return not also_cancelled and isinstance(exc, asyncio.CancelledError)
