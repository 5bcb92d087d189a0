"""A task's acquire without a timeout, which `_ending` may fail after the main thread ends."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING, Any
from weakref import ref

from fencelock import _native
from fencelock._process import _ending
from fencelock.aio import _port

if TYPE_CHECKING:
    from fencelock._api._base import LockBase


class _TaskWait(_ending.LoopWait):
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


async def acquire(lock: LockBase[Any]) -> _native.Lease:
    """Acquires a lock without a timeout, in a task that may outlive the main thread."""
    wait = _TaskWait(lock)
    # A weak reference, so that a task that is dropped with its loop is not kept alive.
    wait_ref: ref[_ending.LoopWait] = ref(wait)
    _ending.loop_waits.add(wait_ref)
    try:
        _ending.watch_loop_waits()
        lease: _native.Lease = await _port.run_operation(
            lock._native.begin_acquire, None, on_future=wait.set_future
        )
    finally:
        _ending.loop_waits.discard(wait_ref)
    return lease
