"""The methods of a synchronous lock."""

from __future__ import annotations

import math
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, Literal, Self

from fencelock import _green
from fencelock._drop_in import holdings
from fencelock._drop_in.base import SHORT_WAIT, Base, remaining
from fencelock.client import Client, Inspection
from fencelock.errors import AcquireTimeoutError, FencelockError, UnavailableError
from fencelock.lease import Lease
from fencelock.lock import Lock

if TYPE_CHECKING:
    from redis.lock import Lock as Theirs
else:
    Theirs = object


class Blocking(Base[Client], Theirs):
    """Replaces the methods of the library's `Lock` that talk to the server."""

    _kind = Client

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | None = None,
    ) -> bool:
        """Acquires the lock, and waits in the queue if it is taken.

        Args:
            sleep: It has no effect, as the server notifies waiters.
            blocking: False makes one attempt. Default: the lock's `blocking`.
            blocking_timeout: The longest wait in seconds. Default: the lock's `blocking_timeout`.
            token: It must be None. The token is in `local.token` after the call.

        Returns:
            Whether the lock is held now.

        Raises:
            ConnectionError: The library's error, if the server can't be reached.
            InvalidArgumentError: A token is given, `do_acquire` is replaced, or the name or a time
                can't be used.
        """
        ttl, renew, limit = self._plan(blocking, blocking_timeout, token)
        key = self._key()
        if self._is_fake:
            return self._keep_fake(super().acquire(sleep, blocking, blocking_timeout))
        try:
            lock = queued = self._client.lock(key, ttl=ttl, renew=renew)
            if limit != 0 and (short := self._queued_ttl(ttl, renew)) < ttl:
                queued = self._client.lock(key, ttl=short, renew=False)
            lease = _acquired(lock, queued, limit)
        except AcquireTimeoutError:
            return False
        except FencelockError as error:
            raise self._translated(error) from error
        if lease is not None and lease._lock is not lock:
            self._lengthen(lease, key, ttl)
        return self._keep(lease)

    def _lengthen(self, lease: Lease, key: str, ttl: float) -> None:
        """Gives a lease from the queue its full time. From then on, only its token counts."""
        native, token = self._client._native, lease._native.owner_token()
        lease._native.abandon()
        try:
            was_held = self._call(
                native.renew_by_token, native.begin_renew_by_token, key, token, ttl
            )
        except KeyboardInterrupt:
            with suppress(Exception):
                self._call(native.release_by_token, native.begin_release_by_token, key, token)
            raise
        if not was_held:
            raise self._not_owned("keep")

    def __enter__(self) -> Self:
        """Acquires the lock, as `acquire()`.

        Raises:
            LockError: Another client still held the lock when the wait ended.
        """
        self._is_entering = True
        try:
            super().__enter__()
        finally:
            self._is_entering = False
        return self

    def locked(self) -> bool:
        """Whether any client holds the lock at this moment. It asks the server."""
        return bool(self._inspect().holders) if self._has_own_client else super().locked()

    def owned(self) -> bool:
        """Whether `local.token` holds the lock at this moment. It asks the server."""
        return self._is_owned(self._inspect()) if self._has_own_client else super().owned()

    def do_release(self, expected_token: str | bytes) -> None:
        """Releases the lock that has this token, also one of another process.

        Raises:
            LockNotOwnedError: The token does not hold the lock.
        """
        token = self._our(expected_token)
        if token is None:
            super().do_release(expected_token)  # type: ignore[arg-type]
        elif (holding := holdings.take(token.encode())) is not None:
            self._call(holding.native.release, holding.native.begin_release)
        else:
            native = self._client._native
            calls = native.release_by_token, native.begin_release_by_token
            if not self._call(*calls, self._key(), token):
                raise self._not_owned("release")

    def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        """Keeps the lock for so many seconds more, or from now on. It never gets shorter.

        Raises:
            LockNotOwnedError: The token does not hold the lock, or the lock has no timeout.
        """
        if (token := self._our(self.local.token)) is None:
            return super().do_extend(additional_time, replace_ttl)
        time = self._extension(additional_time)
        if not replace_ttl:
            time += remaining(self._inspect())
        return self._renew(token, time)

    def do_reacquire(self) -> Literal[True]:
        """Keeps the lock for at least its `timeout` from now on.

        Raises:
            LockNotOwnedError: The token does not hold the lock.
        """
        if (token := self._our(self.local.token)) is None:
            return super().do_reacquire()
        return self._renew(token, self._timeout())

    def _renew(self, token: str, time: float) -> Literal[True]:
        native, arguments = self._client._native, (self._key(), token, self._ttl(time))
        was_held = self._call(native.renew_by_token, native.begin_renew_by_token, *arguments)
        return self._extended(token, was_held)

    def _inspect(self) -> Inspection:
        try:
            return self._client.inspect(self._key())
        except FencelockError as error:
            raise self._translated(error) from error

    def _call(self, run: Any, begin: Any, *args: object) -> object:  # noqa: ANN401
        """Calls the engine, in the form that blocks only the caller."""
        hub = _green.here()
        try:
            return run(*args) if hub is None else hub.run(begin, *args)
        except FencelockError as error:
            raise self._translated(error) from error


def _acquired(lock: Lock, queued: Lock, limit: float | None) -> Lease | None:
    """Tries `lock`, and waits for `queued`. The limit does not cut the try short."""
    is_long = limit is None or limit >= SHORT_WAIT
    if is_long and queued is lock:
        return lock.acquire(limit)
    until = monotonic() + (math.inf if limit is None else limit)
    try:
        lease = lock.try_acquire()
    except UnavailableError:
        if not is_long or monotonic() >= until:
            raise
        lease = None
    if lease is not None or (left := until - monotonic()) <= 0:
        return lease
    try:
        return queued.acquire(None if limit is None else left)
    except UnavailableError:
        if is_long:
            raise
        # The server has just said that the lock is taken, so a late answer means no outage.
        return None
