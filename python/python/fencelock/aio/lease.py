"""A lease in asyncio: a lock that is held."""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final
from weakref import ref

from fencelock import _events, _hints, _options
from fencelock._scopes import begin_scope, end_scope, here
from fencelock._shared import LeaseBase
from fencelock.aio._body import Body
from fencelock.aio._port import current_task, leave_at_once, outcome, unswerving, watch
from fencelock.errors import FencelockError, LockLostError, LossReason, NotHeldError
from fencelock.lease import note_loss

if TYPE_CHECKING:
    from fencelock import _native
    from fencelock.aio.lock import Lock

RELEASE_LIMIT: Final = 1.0
"""How many seconds the end of an `async with` waits for the server."""


class Lease(LeaseBase):
    """A lock that is held, from its grant until it is released or lost.

    A lease is renewed in the background. While `is_held()` is true and the backend's assumptions
    hold, no other client holds the lock. A process can be paused between that check and its write.
    Where correctness matters, pass `fence` to the resource, and have it reject smaller tokens.

    Any task may call the methods, in any event loop. An `async with` releases the lease at its end.
    If the lease is lost, the body of the `async with` is cancelled.

    A lease that is garbage-collected while held is *not* released. Its renewal stops, a
    `ResourceWarning` and the log name the lock, and the lease expires at its deadline.

    Examples:
        >>> import asyncio
        >>> import fencelock.aio
        >>> async def main() -> None:
        ...     async with fencelock.aio.connect() as client:
        ...         async with client.lock("orders").acquire(timeout=5) as lease:
        ...             lease.check()
        ...         print(lease)
        >>> asyncio.run(main())
        <fencelock.aio.Lease 'orders' fence=... released>
    """

    __slots__ = ("_bodies", "_cancels")

    _title = "fencelock.aio.Lease"

    def __init__(self, native: _native.Lease, lock: Lock) -> None:
        """Made by `Lock.acquire` only."""
        LeaseBase.__init__(self, native, lock)
        self._cancels = lock._on_loss == "cancel"
        self._bodies: list[Body] = []

    async def renew(self) -> None:
        """Renews the lease now, for its full TTL. Background renewal goes on as before.

        Raises:
            LockLostError: The server refused the renewal, or the lease had ended.
            NotHeldError: The lease was released.
            UnavailableError: The server could not be reached. The lease is still held until its
                deadline.
        """
        await outcome(self._native.begin_renew)

    async def release(self) -> None:
        """Releases the lock. The first waiter gets it at once.

        If the call is cancelled, the release goes on in the background.

        Raises:
            LockLostError: The lease was lost before.
            NotHeldError: The lease was released before.
            UnavailableError: The server did not confirm the release. It is repeated in the
                background until the lease ends.
        """
        try:
            if self._lock._linger is None or not self._native.hand_on():
                await outcome(self._native.begin_release, None)
        except LockLostError:
            self._await_callbacks()
            raise

    async def wait_lost(self) -> LossReason | None:
        """Waits until the lease is lost.

        Returns:
            The reason of the loss, or None after a release.
        """
        reason = await outcome(self._native.begin_watch)
        return None if reason is None else LossReason(reason)

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        """Calls `callback(lease)` once when the lease is lost.

        The callback runs in the current event loop, so it should be quick. If the lease is already
        lost, the callback runs soon. After a release, or once no variable has the lease, it never
        runs. An exception of the callback is logged.

        Raises:
            InvalidArgumentError: The callback can't be called, or is a coroutine function.
        """
        callback = _options.on_lost(callback)
        number, known = self._keep(callback), ref(self)

        def told(_reason: str) -> None:
            lease = known()
            if lease is not None:
                lease._lost(number)

        watch(self._native, told)

    def _begin_body(self, task: Any) -> None:  # noqa: ANN401 -- of asyncio or of trio
        """Begins the body of an `async with`, in the running task."""
        watched = self._native if self._cancels else None
        if task is None or hasattr(task, "get_loop"):
            self._bodies.append(Body(task, watched))
        else:
            from fencelock.aio._trio import ScopedBody

            self._bodies.append(ScopedBody(watched))

    if not TYPE_CHECKING:  # A checker knows what is missing.
        __enter__ = _hints.is_asynchronous("fencelock.aio.Lease")

    async def __aenter__(self) -> Lease:
        """Returns the lease itself, if it is held.

        Raises:
            LockLostError: The lease was lost.
            NotHeldError: The lease was released.
        """
        self._native.check()
        task = current_task()
        begin_scope(self, here(task))
        self._begin_body(task)
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the lease, unless the body has. Waits up to 1 s for the server's answer.

        If the task is cancelled meanwhile, it notices after this wait. A lock with
        `confirm_release` off does not wait.

        Raises:
            LockLostError: The lease was lost, and nothing else ended the body.
        """
        try:
            by_loss = self._bodies.pop().end(exc)
        except BaseException as other:
            # A scope of trio has replaced the body's exception, and the lease must still end.
            self._bodies.append(Body(None, None))
            await self.__aexit__(type(other), other, other.__traceback__)
            raise
        end_scope(self)
        if not self._lock._confirm_release and leave_at_once(self._native):
            return
        try:
            if self._lock._linger is None or not self._native.hand_on():
                await unswerving(self._native.begin_release, RELEASE_LIMIT)
        except NotHeldError:
            # The body has released the lease.
            return
        except LockLostError as loss:
            self._await_callbacks()
            if by_loss:
                raise loss from exc
            if exc is None:
                raise
            note_loss(exc, loss)
        except FencelockError as error:
            _events.logger.warning(
                "a release was not confirmed: %s", error, extra=_events.about(error.lock)
            )
