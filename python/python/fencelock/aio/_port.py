"""The delivery of outcomes to an event loop: that of asyncio, or trio as `_trio` presents it.

Only the loop's reader refers to the port, so both end with the loop. Leases that were granted but
not delivered are then released.
"""

from __future__ import annotations

import asyncio
import contextvars
import sys
from collections.abc import Callable
from typing import Any, ParamSpec, TypeAlias, cast
from weakref import ref

from fencelock import _events, _forks, _native
from fencelock._outcomes import Awaited, Begin, Outcomes
from fencelock._scopes import trio_task
from fencelock.aio import _proactor
from fencelock.errors import FencelockError, UnsupportedError

P = ParamSpec("P")
Future: TypeAlias = "asyncio.Future[Any]"
Waiting: TypeAlias = dict[int, Awaited]


class Unswerving(asyncio.Future[Any]):
    """A future that can't be cancelled. Its task notices a cancel once the outcome has arrived.

    The engine limits how long that takes.
    """

    number: int | None = None
    """The number of its operation."""
    refused = False
    """Whether it has refused a cancel."""
    successor: Unswerving | None = None
    """The future that gets the outcome instead, after a cancel by anyio."""

    def cancel(self, msg: object = None) -> bool:
        """Refuses, so that the task remembers the cancel.

        anyio would repeat its cancel in each turn of the loop. So the task wakes up for that one,
        and waits again behind anyio's shield.
        """
        by_anyio = "cancel scope" in str(msg) and "anyio" in sys.modules
        port = _find(self.get_loop())
        if not by_anyio or port is None or self.number is None or self.done():
            self.refused = True
            return False
        port.waiting[self.number] = self.successor = Unswerving(loop=self.get_loop())
        return super().cancel(msg)


def running_loop() -> asyncio.AbstractEventLoop:
    """Returns the running event loop.

    Raises:
        RuntimeError: No event loop is running.
    """
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        if trio_task() is None:
            raise
    from fencelock.aio import _trio

    return cast("asyncio.AbstractEventLoop", _trio.loop())


def current_task() -> object:
    """Returns the running task of asyncio or trio.

    Raises:
        RuntimeError: No event loop is running.
    """
    try:
        return asyncio.current_task()
    except RuntimeError:
        task = trio_task()
        if task is None:
            raise
        return task


class Port(Outcomes[Awaited]):
    """One event loop's queue."""

    __slots__ = ("loop", "unswerving")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self.loop = ref(loop)
        self.unswerving: type[Unswerving] = getattr(loop, "unswerving", Unswerving)
        try:
            loop.add_reader(self.native.fileno(), self.deliver)
        except NotImplementedError:
            if _proactor.add_reader(loop, self.native.fileno(), self.deliver):
                return
            raise UnsupportedError(
                f"the event loop {type(loop).__name__} can't watch descriptors (add_reader); use "
                "asyncio's SelectorEventLoop or uvloop"
            ) from None

    def expect(self, number: int, future: Future) -> None:
        """Sends the operation with this number, and delivers its outcome to this future."""
        self.waiting[number] = future
        if self.native.take_unsent():
            # The request is sent with those of other tasks in this iteration of the loop.
            future.get_loop().call_soon(self.native.flush)


class _Watch:
    """A receiver of an outcome that calls a function."""

    __slots__ = ("_context", "_loop", "_operation", "_told")

    def __init__(self, loop: asyncio.AbstractEventLoop, told: Callable[[str], object]) -> None:
        self._loop = ref(loop)
        self._context = contextvars.copy_context()
        self._told = told
        self._operation: _native.Operation | None = None

    def begin(self, port: Port, lease: _native.Lease) -> None:
        number = next(port.numbers)
        port.waiting[number] = self
        # The operation is kept until its outcome arrives, as dropping it would cancel it.
        self._operation = lease.begin_watch(port.native, number)

    def done(self) -> bool:
        return False

    def set_result(self, reason: str | None) -> None:
        loop = self._loop()
        if reason is not None and loop is not None:
            loop.call_soon(self._told, reason, context=self._context)

    def set_exception(self, failure: BaseException) -> None:
        """Never called, as a watch can't fail."""


def watch(lease: _native.Lease, told: Callable[[str], object]) -> None:
    """Calls a function in the running loop with the reason, if the lease is lost.

    The outcome arrives at every end of a lease, so a watch needs no cancelling.
    """
    loop = running_loop()
    _Watch(loop, told).begin(here(loop), lease)


def _give_up(number: int, operation: object, future: Future) -> None:
    """Cancels an operation. A lease that has already arrived is released."""
    if isinstance(operation, _native.Operation):
        operation.cancel()
    port = _find(future.get_loop())
    if port is not None:
        port.waiting.pop(number, None)
    if not future.done():
        # A closed loop can't cancel a future.
        if not future.get_loop().is_closed():
            future.cancel()
    elif not future.cancelled() and future.exception() is None:
        outcome = future.result()
        if isinstance(outcome, _native.Lease):
            outcome.give_back()


async def outcome(begin: Begin[P], *args: P.args, **kwargs: P.kwargs) -> Any:  # noqa: ANN401
    """Runs an operation. If it is cancelled, it leaves nothing behind."""
    loop = running_loop()
    port, future = here(loop), loop.create_future()
    number = next(port.numbers)
    operation = begin(port.native, number, *args, **kwargs)
    port.expect(number, future)
    # The port must end with its loop, but this frame may live longer.
    del port
    while True:
        try:
            result = await future
        except FencelockError:
            raise
        except BaseException:
            _give_up(number, operation, future)
            raise
        # The task may run long after the grant. The engine decides whether the wait goes on.
        if not isinstance(result, _native.Lease) or result.accept():
            return result
        port, future = here(loop), loop.create_future()
        number = next(port.numbers)
        operation = result.begin_resume(port.native, number)
        port.expect(number, future)
        del port


async def unswerving(begin: Begin[P], *args: P.args, **kwargs: P.kwargs) -> None:
    """Runs an operation to its end, even if the task is cancelled.

    A cancelled scope of trio or anyio takes effect at the task's next wait.

    Raises:
        asyncio.CancelledError: The task was cancelled meanwhile. The operation is still done.
    """
    loop = running_loop()
    port = here(loop)
    future = port.unswerving(loop=loop)
    future.number = number = next(port.numbers)
    begin(port.native, number, *args, **kwargs)
    port.expect(number, future)
    del port
    try:
        await future
    except asyncio.CancelledError as cancelled:
        if future.successor is None:
            _note_failure(cancelled, future)
            raise
    else:
        return
    await _behind_shield(future, future.successor)


async def _behind_shield(first: Unswerving, successor: Unswerving) -> None:
    """Waits for an outcome in a scope that anyio has cancelled."""
    with sys.modules["anyio"].CancelScope(shield=True):
        try:
            try:
                await successor
            finally:
                # asyncio has merged another cancel with that of anyio, and won't repeat it.
                if first.refused:
                    raise asyncio.CancelledError from None
        except asyncio.CancelledError as cancelled:
            _note_failure(cancelled, successor)
            raise


def _note_failure(cancelled: asyncio.CancelledError, future: Future) -> None:
    failure = future.exception() if future.done() else None
    if failure is not None:
        cancelled.add_note(f"fencelock: {failure}")


def leave_at_once(lease: _native.Lease) -> bool:
    """Ends a lease's scope without a wait, on the running loop's connection; false if it can't."""
    return lease.leave_at_once(here(running_loop()).native)


_ports: dict[int, ref[Port]] = {}
"""The ports by their loops' `id`. A new loop may have the `id` of an earlier one."""


def _find(loop: asyncio.AbstractEventLoop) -> Port | None:
    known = _ports.get(id(loop))
    port = None if known is None else known()
    return port if port is not None and port.loop() is loop else None


def here(loop: asyncio.AbstractEventLoop) -> Port:
    """Returns the running loop's port. The first call opens it."""
    if _forks.generation != _native.fork_generation():
        _forks.notice()
    port = _find(loop)
    if port is None:
        _events.start()
        port = Port(loop)
        _ports[id(loop)] = ref(port)
    return port


_forks.after_fork(_ports.clear)
