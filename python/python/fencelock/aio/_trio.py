"""Adapts trio to the few parts of asyncio's API that `_port` uses.

Only a program that runs in trio imports this module.
"""

import contextlib
from collections.abc import Awaitable, Callable, Generator
from contextvars import Context
from typing import Any

import trio


class Future:
    """A minimal `asyncio.Future` for trio, which one task awaits."""

    __slots__ = ("_cancelled", "_completed", "_failure", "_loop", "_result")

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._completed = trio.Event()
        self._cancelled = False
        self._failure: BaseException | None = None
        self._result: object = None

    def get_loop(self) -> Loop:
        return self._loop

    def done(self) -> bool:
        return self._completed.is_set()

    def cancelled(self) -> bool:
        return self._cancelled

    def exception(self) -> BaseException | None:
        return self._failure

    def result(self) -> object:
        return self._result

    def set_result(self, result: object) -> None:
        self._result = result
        self._completed.set()

    def set_exception(self, failure: BaseException) -> None:
        self._failure = failure
        self._completed.set()

    def cancel(self) -> None:
        self._cancelled = True
        self._completed.set()

    def __await__(self) -> Generator[Any, Any, object]:
        yield from self._completed.wait().__await__()
        if self._failure is not None:
            raise self._failure
        return self._result


class UncancellableFuture(Future):
    """A future whose wait is shielded from cancellation. The engine limits how long it takes."""

    __slots__ = ("operation_id",)

    def __await__(self) -> Generator[Any, Any, object]:
        loop = self._loop
        if loop.is_closed():
            # trio closes abandoned generators last, when results are no longer delivered.
            return None
        loop.shielded.add(self)
        try:
            with trio.CancelScope(shield=True):
                yield from super().__await__()
        finally:
            loop.shielded.discard(self)
        return None


class Loop:
    """A minimal asyncio event loop that stands for one call of `trio.run`."""

    __slots__ = ("__weakref__", "_closed", "_token", "shielded")

    uncancellable_future = UncancellableFuture

    def __init__(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        self._closed = False
        self.shielded: set[UncancellableFuture] = set()

    def is_closed(self) -> bool:
        return self._closed

    def is_running(self) -> bool:
        return not self._closed

    def run_from_thread(self, function: Callable[[], Awaitable[object]]) -> object:
        """Runs a coroutine function in trio, and blocks the calling thread until it returns."""
        return trio.from_thread.run(function, trio_token=self._token)

    def create_future(self) -> Future:
        return Future(self)

    def call_soon(
        self, call: Callable[..., object], *args: object, context: Context | None = None
    ) -> None:
        with contextlib.suppress(trio.RunFinishedError):
            self._token.run_sync_soon((context or Context()).run, call, *args)

    call_soon_threadsafe = call_soon

    def add_reader(self, descriptor: int, call: Callable[[], object]) -> None:
        """Calls a function whenever the descriptor is readable, until the main task has ended."""
        try:
            trio.lowlevel.spawn_system_task(self._read, descriptor, call, name="fencelock")
        except RuntimeError:
            self._closed = True

    async def _read(self, descriptor: int, call: Callable[[], object]) -> None:
        try:
            while True:
                await trio.lowlevel.wait_readable(descriptor)
                call()
        finally:
            self._closed = True
            # Wake the tasks that wait for a release. The engine completes those releases by itself.
            for future in self.shielded:
                future.set_result(None)


_loop: trio.lowlevel.RunVar[Loop | None] = trio.lowlevel.RunVar("fencelock", default=None)


def loop() -> Loop:
    """Returns the loop of the running `trio.run`."""
    current = _loop.get()
    if current is None:
        current = Loop()
        _loop.set(current)
    return current
