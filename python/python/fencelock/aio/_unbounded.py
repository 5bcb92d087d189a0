"""A task's acquire without a timeout, which `_ending` may fail after the main thread ends."""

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
        self._future = future

    def fail(self, error: Exception) -> None:
        def set_error() -> None:
            if self._future is not None and not self._future.done():
                self._future.set_exception(error)

        # A closed loop raises here, and has no wait left to fail.
        with contextlib.suppress(RuntimeError):
            self._loop.call_soon_threadsafe(set_error)

    def count_operations(self) -> int:
        return _port.count_operations(self._loop)

    def count_tasks(self) -> int | None:
        is_asyncio = isinstance(self._loop, asyncio.AbstractEventLoop)
        return len(asyncio.all_tasks(self._loop)) if is_asyncio else None

    def is_opaque(self) -> bool:
        has_frame = isinstance(self._loop, asyncio.SelectorEventLoop) and not NO_GIL
        return not has_frame and self._loop.is_running()


async def acquire(lock: LockBase[Any]) -> _native.Lease:
    """Acquires a lock without a timeout, in a thread that may outlive the main thread."""
    wait = _TaskWait(lock)
    # A weak reference, so that a task that is dropped with its loop is not kept alive.
    wait_ref: ref[LoopWait] = ref(wait)
    _ending.loop_waits.add(wait_ref)
    try:
        lease: _native.Lease = await _port.run_operation(
            lock._native.begin_acquire, None, on_future=wait.set_future
        )
    finally:
        _ending.loop_waits.discard(wait_ref)
    return lease
