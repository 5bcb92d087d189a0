"""Cancels an `async with` block when a lease is lost, in the manner of `asyncio.timeout`."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING, Any, cast
from weakref import ref

from fencelock import _native
from fencelock._scopes._held_sets import HeldSet
from fencelock.aio._port import get_port, running_loop

if TYPE_CHECKING:
    from trio import CancelScope

    from fencelock._api._base import LeaseBase
    from fencelock.aio._port import Receivers
    from fencelock.aio.lease import Lease

type Watched = _native.Lease | HeldSet


def cancel_on_loss(task: Any, watched: Watched | None) -> CancelOnLoss:  # noqa: ANN401
    """Makes a loss cancel the `async with` block of a task of asyncio or trio."""
    if task is None or hasattr(task, "get_loop"):
        return CancelOnLoss(task, watched)
    return TrioCancelOnLoss(watched)


def cancels_on_loss(lease: LeaseBase) -> bool:
    """Whether the loss of this lease cancels the block that holds it."""
    return cast("Lease", lease)._on_loss == "cancel"


class CancelOnLoss:
    """Cancels the task that entered an `async with` block whenever a lease of the block is lost."""

    __slots__ = (
        "_cancel_count",
        "_cancel_count_at_entry",
        "_operation_id",
        "_receivers",
        "_set_watch",
        "_task",
    )

    def __init__(self, task: asyncio.Task[Any] | None, watched: Watched | None) -> None:
        """Starts watching a lease or set for `task`. If either is None, nothing is cancelled."""
        self._task = task
        # `end` compares this count of cancel requests to see whether the program also cancelled.
        self._cancel_count_at_entry = 0 if task is None else task.cancelling()
        self._cancel_count = 0
        self._receivers: Receivers | None = None
        self._set_watch: tuple[_native.LossWatch, ref[HeldSet]] | None = None
        if task is not None and watched is not None:
            self._watch(task.get_loop(), watched)

    def _watch(self, loop: asyncio.AbstractEventLoop, watched: Watched) -> None:
        port = get_port(loop)
        # Keep only the table, not the port, which must be dropped with its loop.
        self._receivers, self._operation_id = port.receivers, next(port.operation_ids)
        self._receivers[self._operation_id] = self
        if isinstance(watched, HeldSet):
            watch = _native.LossWatch()
            # Refer to the set weakly, so that it can be collected if the block is abandoned.
            self._set_watch = watch, ref(watched)
            watched._native.begin_watch(port.native, self._operation_id, watch)
        else:
            watched.watch_loss(port.native, self._operation_id)

    def done(self) -> bool:
        """Always False: `end` unregisters this receiver instead."""
        return False

    def set_result(self, reason: str) -> None:
        """Handles the engine's report that the lease is lost, or that a set's watch has changed."""
        if self._set_watch is None or self._receivers is None:
            self.cancel_block(reason)
            return
        # Register again for further losses, as the port unregisters a receiver at each result.
        self._receivers[self._operation_id] = self
        watch, set_ref = self._set_watch
        held = set_ref()
        indexes, _ = watch.take()
        # Losses that arrive together cancel once, as the task would see only one cancellation.
        if held is not None and any(cancels_on_loss(held.leases[index]) for index in indexes):
            self.cancel_block(reason)

    def set_exception(self, failure: BaseException) -> None:
        """Never called, as a watch can't fail."""

    def cancel_block(self, _reason: str) -> None:
        """Cancels the block, unless it has already ended."""
        if self._task is not None:
            self._cancel_count += 1
            self._task.cancel()

    def end(self, exc: BaseException | None) -> bool:
        """Stops watching. Returns whether the loss, and nothing else, cancelled the block."""
        if self._receivers is not None:
            self._receivers.pop(self._operation_id, None)
        task, self._task, self._set_watch = self._task, None, None
        if task is None or not self._cancel_count:
            return False
        for _ in range(self._cancel_count):
            task.uncancel()
        also_cancelled = task.cancelling() > self._cancel_count_at_entry
        return not also_cancelled and isinstance(exc, asyncio.CancelledError)


class TrioCancelOnLoss(CancelOnLoss):
    """The variant of `CancelOnLoss` for trio, which cancels scopes instead of tasks."""

    __slots__ = ("_scope",)

    def __init__(self, watched: Watched | None) -> None:
        """If a lease or set is given, opens a cancel scope that its loss cancels."""
        super().__init__(None, None)
        self._scope: CancelScope | None = None
        if watched is not None:
            # Only a task of trio gets here, so other programs never import it.
            import trio

            self._watch(running_loop(), watched)
            self._scope = trio.CancelScope()
            self._scope.__enter__()

    def cancel_block(self, _reason: str) -> None:
        """Cancels the block, unless it has already ended."""
        if self._scope is not None:
            self._scope.cancel()

    def end(self, exc: BaseException | None) -> bool:
        """Closes the cancel scope. Returns whether the loss, and nothing else, cancelled the block.

        Raises:
            BaseExceptionGroup: The other exceptions of a nursery that the loss cancelled.
            RuntimeError: Another task entered the block, or an inner scope is still open.
        """
        super().end(exc)
        scope, self._scope = self._scope, None
        if scope is None:
            return False
        if exc is None:
            return bool(scope.__exit__(None, None, None))
        return bool(scope.__exit__(type(exc), exc, exc.__traceback__))
