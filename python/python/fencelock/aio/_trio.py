"""trio, behind the few parts of asyncio that `_port` and `_body` use.

Only a program that runs in trio imports this module.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Generator
from contextvars import Context
from typing import TYPE_CHECKING, Any

import trio

from fencelock.aio._body import Body
from fencelock.aio._port import running_loop

if TYPE_CHECKING:
    from fencelock import _native


class Future:
    """An outcome that one task awaits."""

    __slots__ = ("_arrived", "_cancelled", "_failure", "_loop", "_result")

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._arrived = trio.Event()
        self._cancelled = False
        self._failure: BaseException | None = None
        self._result: object = None

    def get_loop(self) -> Loop:
        return self._loop

    def done(self) -> bool:
        return self._arrived.is_set()

    def cancelled(self) -> bool:
        return self._cancelled

    def exception(self) -> BaseException | None:
        return self._failure

    def result(self) -> object:
        return self._result

    def set_result(self, result: object) -> None:
        self._result = result
        self._arrived.set()

    def set_exception(self, failure: BaseException) -> None:
        self._failure = failure
        self._arrived.set()

    def cancel(self) -> None:
        self._cancelled = True
        self._arrived.set()

    def __await__(self) -> Generator[Any, Any, object]:
        yield from self._arrived.wait().__await__()
        if self._failure is not None:
            raise self._failure
        return self._result


class Unswerving(Future):
    """An outcome that is awaited in a cancelled scope, too. The engine limits the wait."""

    __slots__ = ("number",)

    def __await__(self) -> Generator[Any, Any, object]:
        loop = self._loop
        if loop.is_closed():
            # trio closes forgotten generators last, when no outcome is delivered any more.
            return None
        loop.shielded.add(self)
        try:
            with trio.CancelScope(shield=True):
                yield from super().__await__()
        finally:
            loop.shielded.discard(self)
        return None


class Loop:
    """One call of `trio.run`."""

    __slots__ = ("__weakref__", "_closed", "_token", "shielded")

    unswerving = Unswerving

    def __init__(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        self._closed = False
        self.shielded: set[Unswerving] = set()

    def is_closed(self) -> bool:
        return self._closed

    def create_future(self) -> Future:
        return Future(self)

    def call_soon(
        self, call: Callable[..., object], *args: object, context: Context | None = None
    ) -> None:
        with contextlib.suppress(trio.RunFinishedError):
            self._token.run_sync_soon((context or Context()).run, call, *args)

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
            # The engine finishes these releases by itself.
            for future in self.shielded:
                future.set_result(None)


_loop: trio.lowlevel.RunVar[Loop | None] = trio.lowlevel.RunVar("fencelock", default=None)


def loop() -> Loop:
    """Returns the loop of the running `trio.run`."""
    known = _loop.get()
    if known is None:
        known = Loop()
        _loop.set(known)
    return known


class ScopedBody(Body):
    """The body of an `async with` in trio, which cancels scopes and not tasks."""

    __slots__ = ("_scope",)

    def __init__(self, lease: _native.Lease | None) -> None:
        """Begins the body in the running task. If a lease is given, its loss cancels the body."""
        super().__init__(None, None)
        self._scope: trio.CancelScope | None = None
        if lease is not None:
            self._watch(running_loop(), lease)
            self._scope = trio.CancelScope()
            self._scope.__enter__()

    def lost(self, _reason: str) -> None:
        """Ends the body, unless it has ended."""
        if self._scope is not None:
            self._scope.cancel()

    def end(self, exc: BaseException | None) -> bool:
        """Ends the body. Returns whether only the loss cancelled it.

        Raises:
            BaseExceptionGroup: The other exceptions of a nursery that the loss cancelled.
            RuntimeError: Another task began the body, or an inner scope is still open.
        """
        super().end(exc)
        scope, self._scope = self._scope, None
        if scope is None:
            return False
        if exc is None:
            return bool(scope.__exit__(None, None, None))
        return bool(scope.__exit__(type(exc), exc, exc.__traceback__))
