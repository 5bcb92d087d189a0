"""The asynchronous `Lease`."""

from __future__ import annotations

from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Final
from weakref import ref

from fencelock._api._base import LeaseBase
from fencelock._arguments import _hints, _options
from fencelock._arguments._options import Duration, optional_seconds
from fencelock._scopes._tracking import begin_scope, current_caller
from fencelock._transactions import _kept
from fencelock.aio._cancel_on_loss import CancelOnLoss, cancel_on_loss
from fencelock.aio._port import (
    call_on_loss,
    current_task,
    release_without_waiting,
    run_operation,
    run_uncancellable,
)
from fencelock.errors import FencelockError, LockLostError, LossReason, NotHeldError
from fencelock.lease import log_unconfirmed_release, note_loss

if TYPE_CHECKING:
    from fencelock import _native
    from fencelock.aio.lock import Lock

RELEASE_LIMIT: Final = 1.0
"""How many seconds the end of an `async with` waits for the server to confirm the release."""


class Lease(LeaseBase):
    """One hold of a lock, from its grant until it is released or lost.

    By default, a lease is renewed in the background. It is lost if it can't be renewed in time, if
    the server no longer has it, or for another `LossReason`. A lost lease never comes back.
    `check`, `is_held` and `on_lost` report a loss without a round trip.

    While `is_held()` is true and the store's assumptions hold, no other client holds the lock.
    But a process can be frozen between that check and its write. Where correctness matters, pass
    `fence` to the resource, and have the resource reject tokens below the largest that it has seen.

    Any task may call the methods, in any event loop. An `async with` releases the lease at its end.
    If the lease is lost, the block is cancelled and raises `LockLostError`, unless the lock has
    `on_loss="event"`.

    A lease that is garbage-collected while held is *not* released, as its work may go on, and a
    `ResourceWarning` and the log name the lock. It is renewed until its client is closed. But the
    lease of a waiting `acquire` is left to expire once the thread, task or Django request that
    called it has ended, or its own client waits for the lock. With `renew=False`, it expires.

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

        A loss cancels the block:

        >>> async def lose() -> None:
        ...     async with fencelock.aio.connect() as client:
        ...         try:
        ...             async with client.lock("orders"):
        ...                 await client.force_release("orders")
        ...                 await asyncio.sleep(60)
        ...         except fencelock.LockLostError as error:
        ...             print(error.reason)
        >>> asyncio.run(lose())
        refused
    """

    __slots__ = ("_cancellers", "_on_loss")

    _display_name = "fencelock.aio.Lease"

    _lock: Lock

    def __init__(self, native: _native.Lease, lock: Lock) -> None:
        """Not for direct use: call `Lock.acquire`."""
        LeaseBase.__init__(self, native, lock)
        self._cancellers: list[CancelOnLoss] = []
        self._on_loss = lock._on_loss

    async def renew(self) -> None:
        """Renews the lease now, for its full TTL. Background renewal is not affected.

        Raises:
            LockLostError: The server refused the renewal, or the lease had ended.
            NotHeldError: The lease was released.
            UnavailableError: The server could not be reached. The lease is still held until its
                deadline.
        """
        await run_operation(self._native.begin_renew)

    async def release(self) -> None:
        """Releases the lock. The first waiter gets it at once.

        If a transaction of Django or SQLAlchemy was used under the lock, the lease stays held until
        that ends, unless the lock has `until_commit=False`.

        If the call is cancelled, the release continues in the background.

        Raises:
            LockLostError: The lease was lost before.
            NotHeldError: The lease was released before.
            UnavailableError: The server did not confirm the release. It is retried in the
                background until the lease ends.
        """
        if _kept.is_enabled and _kept.keep(self):
            return
        try:
            if self._lock._options.linger is None or not self._native.hand_on():
                await run_operation(self._native.begin_release, None)
        except LockLostError:
            self._keep_until_notified()
            raise

    async def detach(self, keep: Duration | None = None) -> str:
        """Ends the lease here, and returns a text by which `Client.adopt` takes it over elsewhere.

        The lock stays taken in between. The end of this lease's `async with` then does nothing, and
        `on_lost` is not called. The text is a secret, like a password for this one lease.

        If the call is cancelled, the text is lost, and the lock may stay taken for `keep`.

        Args:
            keep: How many seconds the lock stays taken without an adoption: 0.05 to 86400, and
                never less than the TTL, which is the default.

        Raises:
            LockLostError: The lease was lost.
            NotHeldError: The lease was released or detached.
            InvalidArgumentError: `keep` can't be used. The lease is still held.
            UnsupportedError: The store is ZooKeeper, or the lock has `shared`, `slots` or `linger`,
                or is that of `once`. Or a transaction keeps the lease. The lease is still held.
            UnavailableError: The server did not respond. The lock is released in the background.
        """
        text: str = await run_operation(self._native.begin_detach, optional_seconds(keep, "keep"))
        return text

    async def wait_lost(self) -> LossReason | None:
        """Waits until the lease is lost.

        Returns:
            The reason of the loss, or None after a release.
        """
        reason = await run_operation(self._native.begin_watch)
        return None if reason is None else LossReason(reason)

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        """Calls `callback(lease)` once when the lease is lost.

        The callback runs in the current event loop, so it should be quick. If the lease is already
        lost, the callback runs soon. After a release, or once the lease is garbage-collected, it
        never runs. An exception of the callback is logged.

        Raises:
            InvalidArgumentError: The callback can't be called, or is a coroutine function.
        """
        callback = _options.check_on_lost(callback)
        callback_id, lease_ref = self._add_callback(callback), ref(self)

        def run_callback(_reason: str) -> None:
            lease = lease_ref()
            if lease is not None:
                lease._run_callback(callback_id)

        call_on_loss(self._native, run_callback)

    def _cancel_block_on_loss(self, task: object) -> None:
        """Makes a loss cancel the task's `async with` block, if `on_loss` is "cancel"."""
        watched = self._native if self._on_loss == "cancel" else None
        self._cancellers.append(cancel_on_loss(task, watched))

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.
        __exit__ = _hints.async_only("fencelock.aio.Lease")

    async def __aenter__(self) -> Lease:
        """Returns the lease itself, if it is held.

        Raises:
            LockLostError: The lease was lost.
            NotHeldError: The lease was released.
        """
        self._native.check()
        task = current_task()
        begin_scope(self, current_caller(task))
        self._cancel_block_on_loss(task)
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the lease, unless the block already did. Waits up to 1 s for the server.

        A cancellation during this wait takes effect after it. A lock with `confirm_release=False`
        does not wait.

        Raises:
            LockLostError: The lease was lost, and the block raised no other exception.
        """
        try:
            cancelled_by_loss = self._cancellers.pop().end(exc)
        except BaseException as other:
            # Closing trio's cancel scope raised a new exception. Release the lease anyway.
            self._cancellers.append(CancelOnLoss(None, None))
            await self.__aexit__(type(other), other, other.__traceback__)
            raise
        if self._is_streamed:
            self._is_streamed = False
            return
        try:
            if _kept.is_enabled and _kept.keep(self):
                return
            if not self._lock._options.confirm_release and release_without_waiting(self._native):
                return
            if self._lock._options.linger is None or not self._native.hand_on():
                await run_uncancellable(self._native.begin_release, RELEASE_LIMIT)
        except NotHeldError:
            # The block already released the lease.
            return
        except LockLostError as loss:
            self._keep_until_notified()
            if cancelled_by_loss:
                raise loss from exc
            if exc is None:
                raise
            note_loss(exc, loss)
        except FencelockError as error:
            log_unconfirmed_release(error)
