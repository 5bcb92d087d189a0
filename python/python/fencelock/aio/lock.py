"""A lock for asyncio: its name and options."""

from __future__ import annotations

import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Never, ParamSpec, TypeAlias, TypeVar, get_args

from fencelock import _hints
from fencelock._no_gil import NO_GIL
from fencelock._options import DEFAULT_GROUP, Duration, optional_seconds, time_to_wait
from fencelock._scopes import Origin, Place, begin_scope, here, innermost, refuse_inner, statement
from fencelock._shared import ClientBase, LockBase, OnLost
from fencelock.aio._entering import Entering
from fencelock.aio._port import current_task, outcome
from fencelock.aio.lease import Lease
from fencelock.errors import InvalidArgumentError, WouldDeadlockError

if TYPE_CHECKING:
    from fencelock import _native

P = ParamSpec("P")
R = TypeVar("R")

OnLoss: TypeAlias = Literal["cancel", "event"]


class Lock(LockBase[Lease]):
    """A lock's name and options. `Client.lock` makes it.

    Any task may use a lock, as often as needed. Each acquire returns its own `Lease`. Locks are not
    reentrant.

    Examples:
        >>> import asyncio
        >>> import fencelock.aio
        >>> async def main() -> None:
        ...     async with fencelock.aio.connect() as client:
        ...         lock = client.lock("orders", ttl=5)
        ...         async with lock as lease:
        ...             print(lease.name, await lock.try_acquire())
        ...
        ...         @lock
        ...         async def settle(order: int) -> str:
        ...             return f"order {order} is settled"
        ...
        ...         print(await settle(7))
        >>> asyncio.run(main())
        orders None
        order 7 is settled
    """

    __slots__ = ("_on_loss",)

    _title = "fencelock.aio.Lock"

    def __init__(
        self,
        client: ClientBase,
        name: str,
        *,
        ttl: Duration,
        renew: bool,
        max_hold: Duration | None,
        label: str,
        group: str = DEFAULT_GROUP,
        min_replicas: int,
        shared: bool,
        slots: int | None,
        linger: Duration | None,
        confirm_release: bool = True,
        on_lost: OnLost[Lease] | None,
        on_loss: OnLoss,
    ) -> None:
        """Made by `Client.lock` only."""
        if on_loss not in get_args(OnLoss):
            raise InvalidArgumentError(
                f'lock {name!r}: on_loss is {on_loss!r}; give "cancel" or "event"', lock=name
            )
        super().__init__(
            client,
            name,
            ttl=ttl,
            renew=renew,
            max_hold=max_hold,
            label=label,
            group=group,
            min_replicas=min_replicas,
            shared=shared,
            slots=slots,
            linger=linger,
            confirm_release=confirm_release,
            on_lost=on_lost,
        )
        self._on_loss = on_loss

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

        Await the call, or enter it by `async with`. A cancelled call leaves the queue. A lock that
        was granted at the same moment is released.

        Args:
            timeout: The longest wait in seconds, also through outages; 0 makes one attempt. By
                default, only an outage of the server ends the wait, after 30 s.
            refused: Other arguments of redis-py's `acquire`. The error says what to write instead.

        Returns:
            The lease. Keep it: a discarded lease is not renewed, and expires.

        Raises:
            AcquireTimeoutError: The time was over, and another client still held the lock.
            WouldDeadlockError: This task is inside an `async with` that holds this lock, also
                through another object, and no other caller can end it. The error is also an
                `AcquireTimeoutError`.
            UnavailableError: The server could not be reached until the timeout was over, or for
                30 s without one. To go on waiting, call again.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            InvalidArgumentError: The timeout is not a duration of 0 or more.
            BackendError: The server answered with an error.
        """
        if refused:
            _hints.refuse("acquire()", self._name, refused, _hints.LOCK_ACQUIRE)
        return Entering(self._acquire(None if timeout is None else time_to_wait(timeout), None))

    # An `async with` saves a coroutine by it. `_spans` replaces it, so that `_acquire` sees all.
    _take_at_once = LockBase[Lease]._take_lingering

    async def _acquire(self, limit: float | None, place: Place | None) -> Lease:
        """As `acquire`. If a place is given, the caller's scope begins there."""
        if self._linger is not None and (lease := self._take_lingering(place)) is not None:
            return lease
        if limit != 0 and innermost() is not None:
            try:
                # `asyncio.timeout` and `wait_for` are limits that we don't see.
                refuse_inner(self._key, limited=True)
            except WouldDeadlockError:
                # One more may hold the lock, unless a waiter needs it alone.
                if self._has_room_for_others():
                    native = await outcome(self._native.begin_try_acquire, None)
                    if native is not None:
                        return self._held(native, place)
                raise
        return self._held(await outcome(self._native.begin_acquire, limit), place)

    async def try_acquire(self, within: Duration | None = None) -> Lease | None:
        """Acquires the lock if it is free at this moment.

        Args:
            within: How many seconds the server may take to answer. The default, and the most, is
                the client's `response_timeout`.

        Returns:
            The lease, or None if another client holds the lock or waits for it.

        Raises:
            UnavailableError: The server can't be reached, or did not answer within this time.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            BackendError: The server answered with an error.
        """
        native = await outcome(self._native.begin_try_acquire, optional_seconds(within, "within"))
        return None if native is None else self._held(native, None)

    def _held(self, native: _native.Lease, place: Place | None) -> Lease:
        lease = Lease(native, self)
        if place is not None:
            begin_scope(lease, place)
        if self._on_lost is not None:
            lease.on_lost(self._on_lost)
        # From here on the lease is the caller's. Before, dropping it releases it.
        native.handed_over = True
        return lease

    if not TYPE_CHECKING:  # A checker knows what is missing.
        __enter__ = _hints.is_asynchronous("fencelock.aio.Lock")

    async def __aenter__(self) -> Lease:
        """Acquires the lock, and waits as `acquire()` without a timeout does.

        Raises:
            FencelockError: As `acquire`.
        """
        # The frame is looked up now, as a coroutine that has ended does not know its caller.
        frame, task = statement(sys._getframe().f_back), current_task()
        place = here(task)
        lease = self._take_at_once(place) or await self._acquire(None, place)
        lease._begin_body(task)
        self._entries.inside.append((frame, lease, Origin(frame) if NO_GIL else None))
        return lease

    def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> Coroutine[Any, Any, None]:
        """Releases the lease of this `async with`, in whatever task it ends.

        Raises:
            LockLostError: The lease was lost, and nothing else ended the body.
        """
        entry = self._entries.entry()
        self._entries.end(entry)
        return entry[1].__aexit__(exc_type, exc, traceback)

    def __call__(
        self, function: Callable[P, Coroutine[Any, Any, R]]
    ) -> Callable[P, Coroutine[Any, Any, R]]:
        """Decorates a coroutine function: each call holds the lock, as in an `async with`.

        Raises:
            TypeError: The function is not asynchronous, or a generator.
        """
        call = getattr(function, "__call__", None)  # noqa: B004 -- an object with one
        if not (inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(call)):
            raise TypeError(
                f"{function!r} is not a coroutine function; decorate an `async def`, or acquire "
                "the lock inside it with `async with`"
            )

        @functools.wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            async with self:
                return await function(*args, **kwargs)

        return locked


# Python shows this name when it warns that nobody awaited the call.
Lock._acquire.__qualname__ = Lock.acquire.__qualname__
