"""The synchronous `Lock`."""

import functools
import sys
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Never

from fencelock import _native, _slow_path
from fencelock._api import _streams
from fencelock._api._base import LockBase
from fencelock._arguments import _hints
from fencelock._arguments._deferred import refuse_class, refuse_deferred_work
from fencelock._arguments._options import Duration, deferred_kind, optional_seconds, timeout_seconds
from fencelock._arguments._templates import refuse_template
from fencelock._process._no_gil import NO_GIL
from fencelock._scopes._commits import CommitGuard
from fencelock._scopes._entries import FrameInfo
from fencelock._scopes._tracking import (
    CallerId,
    begin_scope,
    current_caller,
    this_thread,
)
from fencelock._scopes._work import current_work
from fencelock._transactions import _holds, _kept
from fencelock.errors import LockLostError
from fencelock.lease import Lease, exit_scope


class Lock(LockBase[Lease]):
    """A named lock and its options, created by `Client.lock`.

    The object itself holds nothing: each acquire returns its own `Lease`. So one object may be
    reused, and shared between threads. All locks with the same server, prefix and name exclude
    each other, in any process. Waiters are served in the order of their arrival.

    - `with lock as lease:` waits for the lock, and releases it at the end of the block.
    - `Client.locked` does the same around each call of a function.
    - `acquire` waits with an optional timeout, and `try_acquire` does not wait.

    Locks are not reentrant: a wait inside a `with` that holds the same lock raises
    `WouldDeadlockError`. The options of `Client.lock` are read-only properties.

    Examples:
        >>> import fencelock
        >>> client = fencelock.connect()
        >>> lock = client.lock("orders", ttl=5)
        >>> with lock as lease:
        ...     print(lease.name, lock.try_acquire())
        orders None
        >>> with lock.acquire(timeout=5) as lease:  # or AcquireTimeoutError
        ...     print(lease.is_held())
        True
        >>> client.close()
    """

    __slots__ = ()

    _display_name = "fencelock.Lock"

    def acquire(
        self,
        timeout: Duration | None = None,
        **refused: Never,
    ) -> Lease:
        """Acquires the lock, and waits in the queue if it is taken.

        Ctrl-C ends the wait and leaves the queue.

        Args:
            timeout: The longest wait in seconds, also through outages; 0 makes one attempt. By
                default, only an outage of the server ends the wait, after 30 s. Inside a database
                transaction, or while a transaction of this process keeps the lock, the default is
                20 s. So it is in an event loop, if this process holds the lock or waits for it. A
                recovery pause of Redis can add up to 1.2 s, once.
            refused: Unsupported arguments of redis-py's `acquire`. The error says what to write
                instead.

        Returns:
            The lease. Keep it until its release: `Lease` says what becomes of a discarded one.

        Raises:
            AcquireTimeoutError: The wait timed out while another client still held the lock.
            WouldDeadlockError: This thread, asyncio task or greenlet is inside a `with` that holds
                this lock, also through another object, and no other caller can end that `with`. Or
                fencelock detects that this call would block the event loop or hub of a task or
                greenlet that holds the lock or waits for it. With a timeout, the error is also an
                `AcquireTimeoutError`. Without one, it is also raised if the main thread has ended,
                and no thread can release the lease of this process that blocks the wait. Or the
                caller's transaction keeps a lease that can't serve this request, as a reader's
                can't serve a writer.
            UnavailableError: The server could not be reached before the timeout, or for 30 s
                without one. To keep waiting, call again, or set `outlast_outage`.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            InvalidArgumentError: The timeout is not a duration of 0 or more.
            BackendError: The server responded with an error.
        """
        if refused:
            _hints.reject_keywords("acquire()", self._name, refused, _hints.LOCK_ACQUIRE)
        lease = self._take(None if timeout is None else timeout_seconds(timeout), None)
        lease._native.work = current_work()
        # `_acquire` is inlined here to save a call.
        lease._native.has_reached_caller = True
        return lease

    def _acquire(self, limit: float | None, caller_id: CallerId | None) -> Lease:
        """Implements `acquire`. With a `caller_id`, it also begins a scope for that caller."""
        lease = self._take(limit, caller_id)
        # The caller owns the lease from here on. Until now, Ctrl-C would have dropped and so
        # released it. Python runs no signal handler between this line and the caller's next one.
        lease._native.has_reached_caller = True
        return lease

    def _take(self, limit: float | None, caller_id: CallerId | None) -> Lease:
        """Acquires a lease. Until the caller sets `has_reached_caller`, dropping it releases it."""
        if _slow_path.is_needed(self, limit):
            return _slow_path.take(self, limit, caller_id)
        return self._wait(limit, caller_id)

    def _wait(self, limit: float | None, caller_id: CallerId | None) -> Lease:
        """Blocks this thread until the engine grants the lock."""
        thread = this_thread.leases
        # A wait without a timeout could keep the program from exiting.
        checked = self if limit is None else None
        interrupted = thread.wait
        try:
            thread.wait = self, limit, interrupted
            return self._wrap_lease(self._native.acquire(limit, checked), caller_id)
        finally:
            # Call no function here: a signal handler could then raise, and leave the wait listed.
            thread.wait = interrupted

    def try_acquire(self, within: Duration | None = None) -> Lease | None:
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
        return self._try_acquire(optional_seconds(within, "within"), None)

    def _try_acquire(self, within: float | None, caller_id: CallerId | None) -> Lease | None:
        """Implements `try_acquire`. With a `caller_id`, it also begins a scope for that caller."""
        lease = self._try_take(within, caller_id)
        if lease is not None:
            lease._native.has_reached_caller = True
        return lease

    def _try_take(self, within: float | None, caller_id: CallerId | None) -> Lease | None:
        """Like `_take`, but makes a single attempt."""
        if _slow_path.is_needed(self, 0):
            return _slow_path.try_take(self, within, caller_id)
        native = self._native.try_acquire(within)
        return None if native is None else self._wrap_lease(native, caller_id)

    def _wrap_lease(self, native: _native.Lease, caller_id: CallerId | None) -> Lease:
        lease = Lease(native, self)
        if _kept.is_enabled:
            lease._hold = _holds.Hold(caller_id)
        if caller_id is not None:
            begin_scope(lease, caller_id)
        if self._on_lost is not None:
            lease.on_lost(self._on_lost)
        return lease

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.
        __aexit__ = _hints.sync_only("fencelock.Lock")

    def __enter__(self) -> Lease:
        """Acquires the lock, and waits as `acquire()` without a timeout does.

        Raises:
            FencelockError: The same errors as `acquire`.
        """
        try:
            # `_getframe().f_back` would also create an object for this frame, which is slow.
            frame = sys._getframe(1)
        except ValueError:  # This is the first function of a thread or greenlet.
            frame = None
        frame_info = FrameInfo(frame) if NO_GIL else None
        caller_id, inside = current_caller(), self._entries
        lease = self._take(self._enter_timeout, caller_id)
        key = id(lease)
        site = inside.index(key, frame, caller_id) if inside else None
        # The caller owns the lease from here on, as in `_acquire`. Call no function: Python may
        # raise KeyboardInterrupt after any call, and the lease would then stay held.
        lease._native.has_reached_caller = True
        inside[key] = frame, lease, frame_info, caller_id, site
        return lease

    @_native.Leaving
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the lease of this `with`, even if it ends in another thread.

        Raises:
            LockLostError: The block raised no exception, but the lease was lost.
        """
        entry = self._entries.find_exiting(self._name, current_caller)
        try:
            exit_scope(entry[1]._release_at_scope_end, exc)
        except LockLostError:
            self._entries.remove(entry)
            raise
        # Not in a `finally`: if a signal handler's exception interrupts the release,
        # `_native.Leaving` needs the entry to find the lease.
        self._entries.remove(entry)

    def __call__[**P, R](self, function: Callable[P, R]) -> Callable[P, R]:
        """Decorates a function: each call holds the lock, as in a `with`.

        Prefer `Client.locked`, which also takes a timeout, and fills the name from the arguments.

        Raises:
            TypeError: The function is asynchronous or a generator. The lock would be released
                before its body runs. If another decorator hides that, the call raises this error.
                Or it is a class.
            InvalidArgumentError: The name has one of the function's parameters in braces.
        """
        refuse_class(function)
        _reject_async_or_generator(function)
        refuse_template(self._name, function, _hints.USE_LOCKED)

        @functools.wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            with self as lease, CommitGuard(lease):
                result = function(*args, **kwargs)
                if result is not None:
                    result = _streams.hold_for_result(function, result, lease)
            refuse_deferred_work(function, result)
            return result

        return locked


def _reject_async_or_generator[**P, R](function: Callable[P, R]) -> None:
    """Raises `TypeError` unless calling `function` runs its body to the end."""
    kind = deferred_kind(function)
    if kind is not None:
        raise TypeError(
            f"{function!r} is {kind}: the lock would be released before its body runs; "
            "acquire the lock inside it with `with`"
        )
    if not callable(function):
        raise TypeError(f"{function!r} is not callable; decorate a function")
