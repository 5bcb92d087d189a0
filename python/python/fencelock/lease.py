"""The synchronous `Lease`."""

import sys
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING

from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock._arguments import _hints, _options
from fencelock._arguments._options import Duration, optional_seconds
from fencelock._process import _events, _greenlets
from fencelock._process._clients import has_cut_off
from fencelock._scopes._tracking import begin_scope, current_caller
from fencelock._transactions import _kept
from fencelock.errors import ClosedError, FencelockError, LockLostError, NotHeldError


class Lease(LeaseBase):
    """One hold of a lock, from its grant until it is released or lost.

    By default, a lease is renewed in the background. It is lost if it can't be renewed in time, if
    the server no longer has it, or for another `LossReason`. A lost lease never comes back.
    `check`, `is_held` and `on_lost` report a loss without a round trip.

    While `is_held()` is true and the store's assumptions hold, no other client holds the lock.
    But a process can be frozen between that check and its write. Where correctness matters, pass
    `fence` to the resource, and have the resource reject tokens below the largest that it has seen.

    Any thread may call the methods. A `with` releases the lease at its end.

    A lease that is garbage-collected while held is *not* released, as its work may go on, and a
    `ResourceWarning` and the log name the lock. It is renewed until its client is closed. But the
    lease of a waiting `acquire` is left to expire once the thread, task or Django request that
    called it has ended, or its own client waits for the lock. With `renew=False`, it expires.

    Examples:
        >>> import fencelock
        >>> with fencelock.connect() as client:
        ...     with client.lock("orders").acquire(timeout=5) as lease:
        ...         lease.check()
        ...     print(lease)
        <fencelock.Lease 'orders' fence=... released>

        A holder that has lost its lease has a smaller fencing token than its successor:

        >>> client = fencelock.connect()
        >>> old = client.lock("orders").acquire()
        >>> client.force_release("orders")
        True
        >>> with client.lock("orders") as new:
        ...     print(new.fence > old.fence)
        True
        >>> try:
        ...     old.release()
        ... except fencelock.LockLostError as error:
        ...     print(error.reason)
        refused
        >>> client.close()
    """

    __slots__ = ()

    _display_name = "fencelock.Lease"

    def renew(self) -> None:
        """Renews the lease now, for its full TTL. Background renewal is not affected.

        Raises:
            LockLostError: The server refused the renewal, or the lease had ended.
            NotHeldError: The lease was released.
            UnavailableError: The server could not be reached. The lease is still held until its
                deadline.
        """
        _greenlets.call(self._native.renew, self._native.begin_renew)

    def release(self) -> None:
        """Releases the lock. The first waiter gets it at once.

        If a transaction of Django or SQLAlchemy was used under the lock, the lease stays held until
        that ends, unless the lock has `until_commit=False`.

        Raises:
            LockLostError: The lease was lost before.
            NotHeldError: The lease was released before.
            UnavailableError: The server did not confirm the release. It is retried in the
                background until the lease ends.
        """
        if _kept.is_enabled and _kept.keep(self):
            return
        try:
            if self._lock._options.linger is not None and self._native.hand_on():
                return
            has_hub = "gevent.hub" in sys.modules or "eventlet.hubs" in sys.modules
            if has_hub and (hub := _greenlets.current_hub()) is not None:
                hub.run(self._native.begin_release)
            elif warnings := self._native.release():
                _events.log_now(warnings)
        except LockLostError:
            self._keep_until_notified()
            raise
        except ClosedError as error:
            # The exit releases every lease itself, and an error would only print a traceback.
            if not has_cut_off(error):
                raise

    def detach(self, keep: Duration | None = None) -> str:
        """Ends the lease here, and returns a text by which `Client.adopt` takes it over elsewhere.

        The lock stays taken in between. The end of this lease's `with` then does nothing, and
        `on_lost` is not called. The text is a secret, like a password for this one lease.

        If the call is interrupted, the text is lost, and the lock may stay taken for `keep`.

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
        seconds = optional_seconds(keep, "keep")
        return _greenlets.call(self._native.detach, self._native.begin_detach, seconds)

    def _release_at_scope_end(self) -> None:
        """Releases the lease at the end of its scope. Waits only if `confirm_release` is on."""
        if self._is_streamed:
            self._is_streamed = False
            return
        if not self._lock._options.confirm_release:
            if _kept.is_enabled and _kept.keep(self):
                return
            hub = _greenlets.current_hub() if "greenlet" in sys.modules else None
            if self._native.leave_at_once(None if hub is None else hub.native):
                return
        self.release()

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        """Calls `callback(lease)` once when the lease is lost.

        Callbacks run one after the other on fencelock's own thread, so they should be quick. If
        gevent or eventlet have patched `threading`, they run in a greenlet. If the lease is already
        lost, the callback runs soon. After a release, or once the lease is garbage-collected, it
        never runs. An exception of the callback is logged.

        Raises:
            InvalidArgumentError: The callback can't be called, or is a coroutine function.
        """
        callback = _options.check_on_lost(callback)
        callback_id = self._add_callback(callback)
        _events.watch_lease(self, callback_id)
        self._native.watch(callback_id)

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.
        __aexit__ = _hints.sync_only("fencelock.Lease")

    @_native.Entering
    def __enter__(self) -> Lease:
        """Returns the lease itself, if it is held.

        Raises:
            LockLostError: The lease was lost.
            NotHeldError: The lease was released.
        """
        self._native.check()
        begin_scope(self, current_caller())
        return self

    @_native.Leaving
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the lease, unless the block already did.

        Raises:
            LockLostError: The block raised no exception, but the lease was lost.
        """
        exit_scope(self._release_at_scope_end, exc)


def note_loss(failure: BaseException, loss: LockLostError) -> None:
    """Adds the loss as a note to the block's exception, unless that already reports it."""
    if not isinstance(failure, LockLostError) or str(failure) != str(loss):
        failure.add_note(f"fencelock: {loss}")


def log_unconfirmed_release(error: FencelockError) -> None:
    """Logs a failed release at the end of a scope, for debugging. The engine warns, and retries."""
    _events.logger.debug("a scope's release failed: %s", error, extra=_events.log_extra(error.lock))


def exit_scope(release: Callable[[], object], failure: BaseException | None) -> None:
    """Ends a scope by calling `release`, and reports a lost lease.

    If the block raised `failure`, that exception propagates, with the loss as a note. A release
    that the server did not confirm is only logged.

    Raises:
        LockLostError: The block raised no exception, but the lease was lost.
    """
    try:
        release()
    except NotHeldError:
        # The block already released the lease.
        return
    except LockLostError as loss:
        if failure is None:
            raise
        note_loss(failure, loss)
    except FencelockError as error:
        log_unconfirmed_release(error)
