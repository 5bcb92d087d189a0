"""A lock: its name and options."""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Never, ParamSpec, TypeVar

from fencelock import _ending, _events, _green, _hints, _native, _own_waits
from fencelock._no_gil import NO_GIL
from fencelock._options import Duration, deferred, optional_seconds, time_to_wait
from fencelock._own_waits import taken, told
from fencelock._scopes import (
    Origin,
    Place,
    begin_scope,
    here,
    in_tasks,
    innermost,
    refuse_inner,
    refuse_to_block_holder,
)
from fencelock._shared import LockBase
from fencelock.errors import LockLostError, WouldDeadlockError
from fencelock.lease import Lease, leave

P = ParamSpec("P")
R = TypeVar("R")


class Lock(LockBase[Lease]):
    """A lock's name and options. `Client.lock` makes it.

    Any thread may use a lock, as often as needed. Each acquire returns its own `Lease`. Locks are
    not reentrant.

    Examples:
        >>> import fencelock
        >>> client = fencelock.connect()
        >>> lock = client.lock("orders", ttl=5)
        >>> with lock as lease:
        ...     print(lease.name, lock.try_acquire())
        orders None
        >>> @lock
        ... def settle(order: int) -> str:
        ...     return f"order {order} is settled"
        >>> settle(7)
        'order 7 is settled'
        >>> client.close()
    """

    __slots__ = ()

    _title = "fencelock.Lock"

    def acquire(
        self,
        timeout: Duration | None = None,
        **refused: Never,
    ) -> Lease:
        """Acquires the lock, and waits in the queue if it is taken.

        Ctrl-C ends the wait and leaves the queue.

        Args:
            timeout: The longest wait in seconds, also through outages; 0 makes one attempt. By
                default, only an outage of the server ends the wait, after 30 s.
            refused: Other arguments of redis-py's `acquire`. The error says what to write instead.

        Returns:
            The lease. Keep it: a discarded lease is not renewed, and expires.

        Raises:
            AcquireTimeoutError: The time was over, and another client still held the lock.
            WouldDeadlockError: This thread, asyncio task or greenlet is inside a `with` that holds
                this lock, also through another object, and no other caller can end that `with`. Or
                another task of this thread's event loop holds the lock, and this call would block
                the loop. With a timeout, the error is also an `AcquireTimeoutError`. Without one,
                it is also raised if the main thread has ended, and all other threads wait for
                locks that this process holds.
            UnavailableError: The server could not be reached until the timeout was over, or for
                30 s without one. To go on waiting, call again.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            InvalidArgumentError: The timeout is not a duration of 0 or more.
            BackendError: The server answered with an error.
        """
        if refused:
            _hints.refuse("acquire()", self._name, refused, _hints.LOCK_ACQUIRE)
        lease = self._take(None if timeout is None else time_to_wait(timeout), None)
        # This is `_acquire` without its call.
        lease._native.handed_over = True
        return lease

    def _acquire(self, limit: float | None, place: Place | None) -> Lease:
        """As `acquire`. If a place is given, the caller's scope begins there."""
        lease = self._take(limit, place)
        # From here on the lease is the caller's. Before, Ctrl-C would release it. No signal is
        # handled between this line and the caller's next one.
        lease._native.handed_over = True
        return lease

    def _take(self, limit: float | None, place: Place | None) -> Lease:
        """As `_acquire`, but a lease that is dropped before its hand-over is released."""
        # Most calls need none of these checks, and a condition is cheaper than a call.
        if self._linger is not None and (lease := self._take_lingering(place)) is not None:
            return lease
        key, waits = self._key, limit != 0
        if waits and innermost() is not None:
            try:
                refuse_inner(key, limited=limit is not None)
            except WouldDeadlockError:
                # One more may hold the lock, unless a waiter needs it alone.
                lease = self._attempt(None, place) if self._has_room_for_others() else None
                if lease is None:
                    raise
                return lease
        if _events.running != _native.fork_generation():
            _events.start()
        if "greenlet" in sys.modules and (hub := _green.here()) is not None:
            return self._held(hub.run(self._native.begin_acquire, limit), place)
        # Only a wait without a limit can keep the program from its end.
        checked = self if limit is None and _ending.caller.delays_exit else None
        if "asyncio" not in sys.modules:
            return self._held(self._native.acquire(limit, checked), place)
        if waits and in_tasks:
            refuse_to_block_holder(key, limited=limit is not None)
        own = taken.leases
        if waits and own.holds(key):
            with told(key):
                native = self._native.acquire(limit, checked)
        else:
            native = self._native.acquire(limit, checked)
        lease = self._held(native, place)
        own.add(key, lease)
        return lease

    def try_acquire(self, within: Duration | None = None) -> Lease | None:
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
        return self._try_acquire(optional_seconds(within, "within"), None)

    def _try_acquire(self, within: float | None, place: Place | None) -> Lease | None:
        """As `try_acquire`. If a place is given, the caller's scope begins there."""
        lease = self._try_take(within, place)
        if lease is not None:
            lease._native.handed_over = True
        return lease

    def _try_take(self, within: float | None, place: Place | None) -> Lease | None:
        """As `_take`, without a wait."""
        if _events.running != _native.fork_generation():
            _events.start()
        hub = _green.here()
        if hub is None:
            native = self._native.try_acquire(within)
        else:
            native = hub.run(self._native.begin_try_acquire, within)
        return None if native is None else self._held(native, place)

    # `_spans` wraps `_try_take`, and an attempt inside `_take` has a span already.
    _attempt = _try_take

    def _held(self, native: _native.Lease, place: Place | None) -> Lease:
        lease = Lease(native, self)
        if place is not None:
            begin_scope(lease, place)
        if self._on_lost is not None:
            lease.on_lost(self._on_lost)
        return lease

    if not TYPE_CHECKING:  # A checker knows what is missing.
        __aenter__ = _hints.is_synchronous("fencelock.Lock")

    def __enter__(self) -> Lease:
        """Acquires the lock, and waits as `acquire()` without a timeout does.

        Raises:
            FencelockError: As `acquire`.
        """
        frame, inside = sys._getframe().f_back, self._entries.inside
        origin = Origin(frame) if NO_GIL else None
        lease = self._take(self._patience, here())
        # From here on the lease is the caller's, as in `_acquire`. No `append`: Ctrl-C may come
        # after a call, and the lease would not be released.
        lease._native.handed_over = True
        inside += [(frame, lease, origin)]
        return lease

    @_native.Leaving
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the lease of this `with`, in whatever thread it ends.

        Raises:
            LockLostError: The body ended well, but the lease was lost.
        """
        entries = self._entries
        entry = entries.entry()
        try:
            leave(entry[1]._leave, exc)
        except LockLostError:
            entries.end(entry)
            raise
        # Not in a `finally`: after an exception of the program's, the entry is still needed.
        entries.end(entry)

    def __call__(self, function: Callable[P, R]) -> Callable[P, R]:
        """Decorates a function: each call holds the lock, as in a `with`.

        Raises:
            TypeError: The function is asynchronous or a generator. The lock would be released
                before its body runs.
        """
        _refuse_deferred(function)

        @functools.wraps(function)
        def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            with self:
                return function(*args, **kwargs)

        return locked


_own_waits.waiting_code = Lock._take.__code__


def _refuse_deferred(function: Callable[P, R]) -> None:
    kind = deferred(function)
    if kind is not None:
        raise TypeError(
            f"{function!r} is {kind}: the lock would be released before its body runs; "
            "acquire the lock inside it with `with`"
        )
    if not callable(function):
        raise TypeError(f"{function!r} is not callable; decorate a function")
