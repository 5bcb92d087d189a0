"""Runs engine operations on an asyncio event loop, or on trio through the adapter in `_trio`.

Results arrive on a *port*, a queue with a descriptor that the loop watches. Only the loop's reader
refers to the port, so both are dropped with the loop. Leases that were granted but not delivered
are then released.
"""

import asyncio
import contextvars
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, cast
from weakref import ref

from fencelock import _native
from fencelock._process import _events, _forks
from fencelock._process._completions import BeginOperation, CompletionQueue, Receiver
from fencelock._scopes._held_sets import LossNotice
from fencelock._scopes._tracking import trio_task
from fencelock.aio import _proactor
from fencelock.errors import UnsupportedError

type Future = asyncio.Future[Any]
type Receivers = dict[int, Receiver]


class UncancellableFuture(asyncio.Future[Any]):
    """A future that can't be cancelled. Its task sees a cancellation after the result arrives.

    The engine limits how long the operation takes.
    """

    operation_id: int | None = None
    """The id of the operation that this future waits for."""
    ignored_cancel = False
    """Whether `cancel` was called and returned False."""
    successor: UncancellableFuture | None = None
    """The future that receives the result instead, after a cancellation by anyio."""

    def cancel(self, msg: object = None) -> bool:
        """Returns False, so that the task keeps the cancellation pending.

        anyio would repeat a refused cancellation in every iteration of the loop. So anyio's
        cancellation is accepted, and the task then waits for `successor` in a shielded scope.
        """
        by_anyio = "cancel scope" in str(msg) and "anyio" in sys.modules
        port = _find_port(self.get_loop())
        if not by_anyio or port is None or self.operation_id is None or self.done():
            self.ignored_cancel = True
            return False
        port.receivers[self.operation_id] = self.successor = UncancellableFuture(
            loop=self.get_loop()
        )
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


class Port(CompletionQueue[Receiver]):
    """The completion queue of one event loop."""

    __slots__ = ("loop", "uncancellable_future")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self.loop = ref(loop)
        self.uncancellable_future: type[UncancellableFuture] = getattr(
            loop, "uncancellable_future", UncancellableFuture
        )
        try:
            loop.add_reader(self.native.fileno(), self._handle_readable)
        except NotImplementedError:
            if _proactor.add_reader(loop, self.native.fileno(), self._handle_readable):
                return
            raise UnsupportedError(
                f"the event loop {type(loop).__name__} can't watch descriptors (add_reader); use "
                "asyncio's SelectorEventLoop or uvloop"
            ) from None

    def _handle_readable(self) -> None:
        """Delivers the results. If there is only one, the task that awaits it continues at once.

        A future wakes its task in the loop's next iteration, and an iteration costs more than the
        engine's work for an operation. Several results share that iteration.
        """
        results = self.native.fetch()
        future: Any = self.receivers.get(results[0][0]) if len(results) == 1 else None
        # asyncio has no public way to list a future's callbacks. Other receivers lack this one.
        callbacks = getattr(future, "_callbacks", None)
        if not callbacks or len(callbacks) > 1:
            self.dispatch(results)
            return
        wake_task, context = callbacks[0]
        future.remove_done_callback(wake_task)
        try:
            self.dispatch(results)
        except BaseException:
            # A signal handler has raised. Without its callback, the task could never end.
            future.add_done_callback(wake_task, context=context)
            raise
        # The task may discard its lease, which this list must not keep alive.
        results.clear()
        context.run(wake_task, future)

    def register(self, operation_id: int, future: Future) -> None:
        """Routes the result of an operation to `future`, and schedules sending its request."""
        self.receivers[operation_id] = future
        if self.native.take_unsent():
            # Batch the request with those of other tasks in this iteration of the loop.
            future.get_loop().call_soon(self.native.flush)


class _LossCallback:
    """Calls a function in the event loop when a lease is lost."""

    __slots__ = ("_callback", "_context", "_loop", "_operation")

    def __init__(self, loop: asyncio.AbstractEventLoop, callback: Callable[[str], object]) -> None:
        self._loop = ref(loop)
        self._context = contextvars.copy_context()
        self._callback = callback
        self._operation: _native.Operation | None = None

    def begin(self, port: Port, lease: _native.Lease) -> None:
        operation_id = next(port.operation_ids)
        port.receivers[operation_id] = self
        # Keep the operation until its result arrives, as dropping it would cancel it.
        self._operation = lease.begin_watch(port.native, operation_id)

    def done(self) -> bool:
        return False

    def set_result(self, reason: str | None) -> None:
        loop = self._loop()
        if reason is not None and loop is not None:
            loop.call_soon(self._callback, reason, context=self._context)

    def set_exception(self, failure: BaseException) -> None:
        """Never called, as a watch can't fail."""


def call_on_loss(lease: _native.Lease, callback: Callable[[str], object]) -> None:
    """Calls `callback(reason)` in the running loop if the lease is lost.

    The watch completes however the lease ends, so it never has to be cancelled.
    """
    loop = running_loop()
    _LossCallback(loop, callback).begin(get_port(loop), lease)


class _SetLossCallback:
    """Delivers the losses of a set in the event loop, until its watch ends."""

    __slots__ = ("_context", "_loop", "_notice", "_operation_id", "_receivers")

    def __init__(self, port: Port, notice: LossNotice, operation_id: int) -> None:
        self._loop = port.loop
        self._context = contextvars.copy_context()
        self._notice = notice
        self._receivers, self._operation_id = port.receivers, operation_id

    def done(self) -> bool:
        return False

    def set_result(self, _result: None) -> None:
        if (loop := self._loop()) is not None:
            # Register again for further losses, as the port unregisters a receiver at each result.
            self._receivers[self._operation_id] = self
            loop.call_soon(self._deliver, context=self._context)

    def set_exception(self, failure: BaseException) -> None:
        """Never called, as a watch can't fail."""

    def _deliver(self) -> None:
        if not self._notice.deliver():
            self._receivers.pop(self._operation_id, None)


def call_on_each_loss(native: _native.LeaseSet, notice: LossNotice) -> None:
    """Has `notice` deliver each loss of a set in the running loop."""
    port = get_port(running_loop())
    operation_id = next(port.operation_ids)
    port.receivers[operation_id] = _SetLossCallback(port, notice, operation_id)
    native.begin_watch(port.native, operation_id, notice.watch)


def _cancel_operation(operation_id: int, operation: object, future: Future) -> None:
    """Cancels an operation. A lease that has already arrived is released."""
    if isinstance(operation, _native.Operation):
        operation.cancel()
    port = _find_port(future.get_loop())
    if port is not None:
        port.receivers.pop(operation_id, None)
    if not future.done():
        # A closed loop can't cancel a future.
        if not future.get_loop().is_closed():
            future.cancel()
    elif not future.cancelled() and future.exception() is None:
        outcome = future.result()
        if isinstance(outcome, _native.Lease):
            outcome.give_back()


async def run_operation[*Ts](
    begin: BeginOperation[*Ts], *args: *Ts, on_future: Callable[[Future], object] | None = None
) -> Any:  # noqa: ANN401
    """Runs an operation and returns its result. Cancelling leaves no waiter or lease behind.

    `on_future` gets each awaited future, and may fail it.
    """
    loop = running_loop()
    port, future = get_port(loop), loop.create_future()
    operation_id = next(port.operation_ids)
    operation = begin(port.native, operation_id, *args)
    port.register(operation_id, future)
    # Drop this frame's reference, as the port must be freed with its loop.
    del port
    while True:
        try:
            if on_future is not None:
                on_future(future)
            result = await future
        except BaseException:
            _cancel_operation(operation_id, operation, future)
            raise
        # The task may resume long after the grant, so the engine decides whether the lease is still
        # usable or the acquire must continue.
        if not isinstance(result, _native.Lease) or result.accept():
            return result
        port, future = get_port(loop), loop.create_future()
        operation_id = next(port.operation_ids)
        operation = result.begin_resume(port.native, operation_id)
        port.register(operation_id, future)
        del port


async def run_uncancellable[*Ts](begin: BeginOperation[*Ts], *args: *Ts) -> None:
    """Runs an operation to completion, even if the task is cancelled.

    A cancelled scope of trio or anyio takes effect at the task's next wait.

    Raises:
        asyncio.CancelledError: The task was cancelled meanwhile. The operation still completed.
    """
    loop = running_loop()
    port = get_port(loop)
    future = port.uncancellable_future(loop=loop)
    future.operation_id = operation_id = next(port.operation_ids)
    if begin(port.native, operation_id, *args) is True:
        return
    port.register(operation_id, future)
    del port
    try:
        await future
    except asyncio.CancelledError as cancelled:
        if future.successor is None:
            _add_failure_note(cancelled, future)
            raise
    else:
        return
    await _wait_shielded(future, future.successor)


async def _wait_shielded(original: UncancellableFuture, successor: UncancellableFuture) -> None:
    """Waits for the result of an operation inside a scope that anyio has cancelled."""
    with sys.modules["anyio"].CancelScope(shield=True):
        try:
            try:
                await successor
            finally:
                # asyncio merged another cancellation with anyio's, and won't deliver it again.
                if original.ignored_cancel:
                    raise asyncio.CancelledError from None
        except asyncio.CancelledError as cancelled:
            _add_failure_note(cancelled, successor)
            raise


def _add_failure_note(cancelled: asyncio.CancelledError, future: Future) -> None:
    failure = future.exception() if future.done() else None
    if failure is not None:
        cancelled.add_note(f"fencelock: {failure}")


def release_without_waiting(lease: _native.Lease) -> bool:
    """Releases on the running loop's connection without waiting; False if a wait is needed."""
    return lease.leave_at_once(get_port(running_loop()).native)


_ports: dict[ref[asyncio.AbstractEventLoop], ref[Port]] = {}
"""The port of each loop. An entry is removed with its port."""


def _find_port(loop: asyncio.AbstractEventLoop) -> Port | None:
    port_ref = _ports.get(ref(loop))
    return None if port_ref is None else port_ref()


def active_loops() -> list[asyncio.AbstractEventLoop]:
    """Returns the running loops that have used fencelock. Any thread may call this."""
    ports = (port_ref() for port_ref in _ports.copy().values())
    loops = (port.loop() for port in ports if port is not None)
    return [loop for loop in loops if loop is not None and loop.is_running()]


def get_port(loop: asyncio.AbstractEventLoop) -> Port:
    """Returns the running loop's port. The first call opens it."""
    if _forks.generation != _native.fork_generation():
        _forks.check_for_fork()
    # `_find_port` is inlined here to save a call.
    port_ref = _ports.get(ref(loop))
    if port_ref is None or (port := port_ref()) is None:
        _events.start()
        port = Port(loop)
        _ports[port.loop] = ref(port, partial(_ports.pop, port.loop))
    return port


_forks.after_fork(_ports.clear)
