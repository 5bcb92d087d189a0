"""The asynchronous `Lock`."""

from __future__ import annotations

import functools
import inspect
import sys
from asyncio import _get_running_loop
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import (
    TYPE_CHECKING,
    Any,
    Final,
    Literal,
    Never,
    get_args,
)

from fencelock._api import _streams
from fencelock._api._base import ClientBase, LeaseBase, LockBase, OnLost
from fencelock._arguments import _hints
from fencelock._arguments._deferred import refuse_class, refuse_deferred_work
from fencelock._arguments._options import Duration, optional_seconds, timeout_seconds
from fencelock._arguments._templates import refuse_template
from fencelock._process import _ending
from fencelock._process._no_gil import NO_GIL
from fencelock._scopes._commits import CommitGuard
from fencelock._scopes._entries import FrameInfo, find_with_frame
from fencelock._scopes._tracking import (
    CallerId,
    begin_scope,
    current_caller,
    this_thread,
)
from fencelock._scopes._work import Work, current_work
from fencelock._transactions import _holds, _kept
from fencelock.aio import _slow_path, _unbounded
from fencelock.aio._entering import Entering
from fencelock.aio._port import current_task, run_operation
from fencelock.aio.lease import Lease
from fencelock.errors import InvalidArgumentError

if TYPE_CHECKING:
    from fencelock import _native


type OnLoss = Literal["cancel", "event"]
_ON_LOSS_VALUES: Final = get_args(OnLoss.__value__)


def check_on_loss(on_loss: OnLoss, name: str) -> OnLoss:
    """Returns `on_loss` if it is valid, and raises otherwise. `name` is the lock's."""
    if on_loss not in _ON_LOSS_VALUES:
        raise InvalidArgumentError(
            f'lock {name!r}: on_loss is {on_loss!r}; give "cancel" or "event"', lock=name
        )
    return on_loss


class Lock(LockBase[Lease]):
    """A named lock and its options, created by `Client.lock`.

    The object itself holds nothing: each acquire returns its own `Lease`. So one object may be
    reused, and shared between tasks. All locks with the same server, prefix and name exclude each
    other, in any process. Waiters are served in the order of their arrival.

    - `async with lock as lease:` waits for the lock, and releases it at the end of the block.
    - `Client.locked` does the same around each call of a coroutine function.
    - `acquire` waits with an optional timeout, and `try_acquire` does not wait.

    All of these are cancel-safe: a cancelled acquire leaves the queue, and releases a lock that
    was granted at the same moment. Locks are not reentrant: a wait inside an `async with` that
    holds the same lock raises `WouldDeadlockError`.

    Examples:
        >>> import asyncio
        >>> import fencelock.aio
        >>> async def main() -> None:
        ...     async with fencelock.aio.connect() as client:
        ...         lock = client.lock("orders", ttl=5)
        ...         async with lock as lease:
        ...             print(lease.name, await lock.try_acquire())
        ...
        ...         @client.locked("orders")
        ...         async def settle(order: int) -> str:
        ...             return f"order {order} is settled"
        ...
        ...         print(await settle(7))
        >>> asyncio.run(main())
        orders None
        order 7 is settled
    """

    __slots__ = ("_on_loss",)

    _display_name = "fencelock.aio.Lock"

    def __init__(
        self,
        client: ClientBase,
        name: str,
        *,
        on_lost: OnLost[Lease] | None,
        on_loss: OnLoss,
        **options: object,
    ) -> None:
        """Not for direct use: call `Client.lock`."""
        self._on_loss = check_on_loss(on_loss, name)
        super().__init__(client, name, on_lost=on_lost, **options)

    @property
    def on_loss(self) -> OnLoss:
        """The effect of a loss on the body of an `async with`: `"cancel"` or `"event"`."""
        return self._on_loss

    def acquire(
        self,
        timeout: Duration | None = None,
        **refused: Never,
    ) -> Entering[Lease]:
        """Acquires the lock, and waits in the queue if it is taken.

        Await the call, or use it in `async with`. A cancelled call leaves the queue. A lock that
        was granted at the same moment is released.

        Args:
            timeout: The longest wait in seconds, also through outages; 0 makes one attempt. By
                default, only an outage of the server ends the wait, after 30 s. Inside a database
                transaction, or while a transaction of this process keeps the lock, the default is
                20 s. A recovery pause of Redis can add up to 1.2 s, once.
            refused: Unsupported arguments of redis-py's `acquire`. The error says what to write
                instead.

        Returns:
            The lease. Keep it until its release: `Lease` says what becomes of a discarded one.

        Raises:
            AcquireTimeoutError: The wait timed out while another client still held the lock.
            WouldDeadlockError: This task is inside an `async with` that holds this lock, also
                through another object, and no other caller can end it. The error is also an
                `AcquireTimeoutError`. Or the main thread has ended, and no thread can release the
                lease of this process that blocks a wait without a timeout. Or the caller's
                transaction keeps a lease that can't serve this request.
            UnavailableError: The server could not be reached before the timeout, or for 30 s
                without one. To keep waiting, call again, or set `outlast_outage`.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            InvalidArgumentError: The timeout is not a duration of 0 or more.
            BackendError: The server responded with an error.
        """
        if refused:
            _hints.reject_keywords("acquire()", self._name, refused, _hints.LOCK_ACQUIRE)
        limit = None if timeout is None else timeout_seconds(timeout)
        request = _holds.begin_request() if _holds.follows_children else None
        return Entering(self._acquire_for(current_work(), request, limit))

    async def _acquire_for(
        self, work: Work | None, request: _holds.Request | None, limit: float | None
    ) -> Lease:
        """Acquires on behalf of the task that has called `acquire`.

        Another task may run this coroutine, such as one that `gather` has made.
        """
        lease = await self._acquire(limit, None)
        lease._native.work = work
        if request is not None:
            lease._hold.pass_to(request)
        return lease

    # The fast path of `async with`, which avoids creating a coroutine. `_spans` disables it, so
    # that every acquire passes through `_acquire`.
    _take_fast = LockBase[Lease]._take_lingering

    async def _acquire(self, limit: float | None, caller_id: CallerId | None) -> Lease:
        """Implements `acquire`. With a `caller_id`, it also begins a scope for that caller."""
        if _slow_path.is_needed(self, limit):
            return await _slow_path.acquire(self, limit, caller_id)
        return await self._wait(limit, caller_id)

    async def _wait(self, limit: float | None, caller_id: CallerId | None) -> Lease:
        """Suspends this task until the engine grants the lock."""
        thread = this_thread.leases
        waits = thread.waits_of(_get_running_loop())
        entry = waits.add(self)
        others = [waits.add(one) for one in self._others] if self._others else ()
        try:
            # A wait without a timeout that outlives the main thread could block the exit.
            if limit is None and (thread.is_secondary or _ending.has_main_ended):
                native = await _unbounded.acquire(self)
            else:
                native = await run_operation(self._native.begin_acquire, limit)
        finally:
            waits.remove(entry)
            for other in others:
                waits.remove(other)
        return self._wrap_lease(native, caller_id)

    async def try_acquire(self, within: Duration | None = None) -> Lease | None:
        """Acquires the lock if it is free at this moment.

        Args:
            within: How many seconds the server may take to respond. The default, and the most, is
                the client's `response_timeout`.

        Returns:
            The lease, or None if another client holds the lock or waits for it.

        Raises:
            UnavailableError: The server can't be reached, or did not respond within this time.
            InvalidArgumentError: `within` is not a duration.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            BackendError: The server responded with an error.
        """
        limit = optional_seconds(within, "within")
        if _slow_path.is_needed(self, 0):
            return await _slow_path.try_acquire(self, limit)
        native = await run_operation(self._native.begin_try_acquire, limit)
        return None if native is None else self._wrap_lease(native, None)

    def _reuse_lease(self, kept: LeaseBase) -> Lease:
        lease = super()._reuse_lease(kept)
        lease._on_loss = self._on_loss
        return lease

    def _wrap_lease(self, native: _native.Lease, caller_id: CallerId | None) -> Lease:
        lease = Lease(native, self)
        if _kept.is_enabled:
            lease._hold = _holds.Hold(caller_id)
        if caller_id is not None:
            begin_scope(lease, caller_id)
        if self._on_lost is not None:
            lease.on_lost(self._on_lost)
        # The caller owns the lease from here on. Until now, dropping the lease would release it.
        native.has_reached_caller = True
        return lease

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.
        __exit__ = _hints.async_only("fencelock.aio.Lock")

    async def __aenter__(self) -> Lease:
        """Acquires the lock, and waits as `acquire()` without a timeout does.

        Raises:
            FencelockError: The same errors as `acquire`.
        """
        # Look the frame up now, as a finished coroutine no longer refers to its caller.
        frame, task = find_with_frame(sys._getframe().f_back), current_task()
        caller_id = current_caller(task)
        lease = self._take_fast(caller_id) or await self._acquire(None, caller_id)
        lease._cancel_block_on_loss(task)
        key, inside = id(lease), self._entries
        site = inside.index(key, frame, caller_id) if inside else None
        inside[key] = frame, lease, FrameInfo(frame) if NO_GIL else None, caller_id, site
        return lease

    def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> Coroutine[Any, Any, None]:
        """Releases the lease of this `async with`, even if it ends in another task.

        Raises:
            LockLostError: The lease was lost, and the block raised no other exception.
        """
        entry = self._entries.find_exiting(self._name, current_caller)
        self._entries.remove(entry)
        return entry[1].__aexit__(exc_type, exc, traceback)

    def __call__[**P, R](
        self, function: Callable[P, Coroutine[Any, Any, R]]
    ) -> Callable[P, Coroutine[Any, Any, R]]:
        """Decorates a coroutine function: each call holds the lock, as in an `async with`.

        Prefer `Client.locked`, which also takes a timeout, and fills the name from the arguments.

        Raises:
            TypeError: The function is not asynchronous, or a generator. If another decorator hides
                that, or does not await the function, the call raises this error. Or it is a class.
            InvalidArgumentError: The name has one of the function's parameters in braces.
        """
        refuse_class(function)
        call = getattr(function, "__call__", None)  # noqa: B004 -- inspects callable objects
        if not (inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(call)):
            raise TypeError(
                f"{function!r} is not a coroutine function; decorate an `async def`, or acquire "
                "the lock inside it with `async with`"
            )
        refuse_template(self._name, function, _hints.USE_LOCKED)

        @functools.wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            async with self as lease:
                with CommitGuard(lease):
                    result = await function(*args, **kwargs)
                if result is not None:
                    result = _streams.hold_for_result(function, result, lease)
            refuse_deferred_work(function, result)
            return result

        return locked


# Python shows this name in its "coroutine was never awaited" warning.
Lock._acquire_for.__qualname__ = Lock.acquire.__qualname__
