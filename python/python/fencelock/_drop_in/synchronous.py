"""The synchronous drop-in for the `Lock` of redis-py and valkey-py."""

from __future__ import annotations

import threading
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Literal, Self

from fencelock._api._base import LeaseBase
from fencelock._drop_in import holdings
from fencelock._drop_in.base import ADD, CHECK, RELEASE, REPLACE, SET, DropInBase
from fencelock._drop_in.places import Place
from fencelock._process import _greenlets
from fencelock._process._clients import has_cut_off
from fencelock._redis._probes import Check, run_check
from fencelock.client import Client, Inspection
from fencelock.errors import AcquireTimeoutError, FencelockError

if TYPE_CHECKING:
    from redis.lock import Lock as LibraryLock
else:
    LibraryLock = object


class SyncDropIn(DropInBase[Client], LibraryLock):
    """Replaces the methods of the library's `Lock` that talk to the server."""

    _client_class = Client
    _lock_module = ".lock"

    def acquire(
        self,
        sleep: float | None = None,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | None = None,
    ) -> bool:
        """Acquires the lock, and waits in the queue if it is taken.

        Args:
            sleep: The seconds between polls for a release by the old library, which sends no
                message. Default: the lock's `sleep`.
            blocking: False makes one attempt. Default: the lock's `blocking`.
            blocking_timeout: The longest wait in seconds. Default: the lock's `blocking_timeout`.
            token: The value to store in the key. Default: a random one, stored in `local.token`.

        Returns:
            Whether the lock is held now.

        Raises:
            ConnectionError: The library's error, if the server can't be reached.
            InvalidArgumentError: The name, a time or the token can't be used, `do_acquire` is
                replaced, or the Redis client has other keys than its settings say.
            UnsupportedError: The lock is not on Redis, and has a token or a timeout above 24 h.
        """
        key, expiry = self._check_acquire(token)
        limit = self._wait_timeout(blocking, blocking_timeout)
        if self._is_fake:
            return self._record_fake_acquire(
                super().acquire(sleep, blocking, blocking_timeout, token)
            )
        place: Place[Client] | None = None
        if (client := self._explicit_client) is None:
            place = self._find_place()
            client = place.client
            if place.needs_check(client) or self._wrapped_method():
                self._run_check(self._check_place(place, client))
        try:
            # Until `_record_acquire` returns, Ctrl-C drops the lease, which releases it.
            lease = self._new_lock(client, key, expiry, token, sleep)._take(limit, None)
            if place is not None and lease.waited:
                self._confirm_or_release(lease, client)
            return self._record_acquire(lease, token)
        except AcquireTimeoutError:
            return False
        except FencelockError as error:
            raise self._failure(error) from error

    if TYPE_CHECKING:

        def __enter__(self) -> Self:
            """Acquires the lock. Redeclared, as the library's return type lacks `fence`."""

    def locked(self) -> bool:
        """Whether any client holds the lock at this moment. This queries the server."""
        if self._can_read_key():
            return super().locked()
        return bool(self._inspect().holders)

    def owned(self) -> bool:
        """Whether `local.token` holds the lock at this moment. This queries the server."""
        if self._can_read_key() and not self._has_moved(self.local.token):
            return super().owned()
        if self.local.token is None:
            return False
        if (fence := self._lease_fence()) is not None:
            return any(holder.fence == fence for holder in self._inspect().holders)
        return self._run_action(self.local.token, CHECK) is not None

    def do_release(self, expected_token: str | bytes) -> None:
        """Releases the lock that has this token, also one of another process.

        Raises:
            LockNotOwnedError: The token does not hold the lock.
        """
        token = self._to_bytes(expected_token)
        runs_script = self._runs_script("release", token)
        # Find the client first, as `take_lease` forgets where the lock was taken.
        client = None if runs_script else self._client_for(token)
        lease = holdings.take_lease(token)
        if runs_script:
            if lease is not None:
                lease.abandon()
            super().do_release(expected_token)  # type: ignore[arg-type]
        elif lease is not None:
            self._call_engine(lease.release, lease.begin_release)
        else:
            self._check_owned(self._run_action(token, RELEASE, client=client), "release")

    def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        """Adds `additional_time` seconds to the lock's TTL, or with `replace_ttl` sets the TTL.

        Raises:
            LockNotOwnedError: The token does not hold the lock, or the lock has no timeout.
            UnsupportedError: The lock is not on Redis, and would get shorter or last above 24 h.
        """
        self._reject_if_renewed()
        token = self.local.token
        if self._runs_script("extend", token):
            if self._may_be_lease():
                self._run_action(token, ADD)
            return super().do_extend(additional_time, replace_ttl)
        change = self._expiry_action(REPLACE if replace_ttl else ADD, additional_time)
        return self._check_extended(self._run_action(token, *change))

    def do_reacquire(self) -> Literal[True]:
        """Sets the lock's expiry to its `timeout`. A timeout of 0 changes nothing.

        Raises:
            LockNotOwnedError: The token does not hold the lock.
            UnsupportedError: The lock is not on Redis, and would get shorter.
        """
        token, timeout = self.local.token, self._expiry_seconds()
        if self._reacquires_by_script(timeout):
            if self._may_be_lease():
                self._run_action(token, ADD)
            return super().do_reacquire()
        return self._check_owned(
            self._run_action(token, *self._expiry_action(SET, timeout)), "reacquire"
        )

    def _run_check(self, check: Check[None]) -> None:
        try:
            run_check(check)
        except FencelockError as error:
            raise self._failure(error) from error

    def _confirm_or_release(self, lease: LeaseBase, client: Client) -> None:
        """After a wait, checks that the Redis client still uses the lease's server and database.

        If the check fails, this releases the lease before it raises.
        """
        try:
            run_check(self._confirm(lease, client))
        except Exception:
            # Ignore a failed release: the lease may have expired, and otherwise the engine retries.
            with suppress(FencelockError):
                _greenlets.call(lease._native.release, lease._native.begin_release)
            raise
        except BaseException:
            lease._native.give_back()
            raise

    def _failure(self, error: FencelockError) -> Exception:
        """Returns the library's error for one of ours."""
        if has_cut_off(error):
            threading.Event().wait()
        return self._translate_error(error)

    def _inspect(self) -> Inspection:
        try:
            return self._client.inspect(self._key())
        except FencelockError as error:
            raise self._failure(error) from error

    def _run_action(
        self, token: object, action: int, time: float = 0, client: Client | None = None
    ) -> float | None:
        """Runs an action by token. Returns the seconds left; None if the token holds no lock."""
        stored = self._to_bytes(token)
        client, arguments = (
            client or self._client_for(stored),
            (self._key(), stored, action, time, None),
        )
        left = self._call_engine(
            client._native.token_action, client._native.begin_token_action, *arguments
        )
        if left is None and self._may_be_elsewhere(stored):
            self._run_check(self._check_place(self._find_place(), client))
        return left

    def _call_engine(self, run: Any, begin: Any, *args: object) -> float | None:  # noqa: ANN401
        """Calls `run`, or under gevent and eventlet `begin`, and translates errors."""
        hub = _greenlets.current_hub()
        try:
            left: float | None = run(*args) if hub is None else hub.run(begin, *args)
        except FencelockError as error:
            raise self._failure(error) from error
        return left
