"""The asynchronous drop-in for the `Lock` of redis-py and valkey-py."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Any, Literal, Self

from fencelock._api._base import LeaseBase
from fencelock._drop_in import holdings
from fencelock._drop_in.base import ADD, CHECK, RELEASE, REPLACE, SET, DropInBase
from fencelock._drop_in.places import Place
from fencelock._process._clients import has_cut_off
from fencelock._redis._probes import Check, run_check_async
from fencelock.aio._port import run_operation
from fencelock.aio.client import Client
from fencelock.client import Inspection
from fencelock.errors import AcquireTimeoutError, FencelockError

if TYPE_CHECKING:
    from redis.asyncio.lock import Lock as LibraryLock
else:
    LibraryLock = object


class AsyncDropIn(DropInBase[Client], LibraryLock):
    """Like `SyncDropIn`, which documents the methods, with `await`."""

    _client_class = Client
    _lock_module = ".asyncio.lock"

    async def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
        *,
        sleep: float | None = None,
    ) -> bool:
        """Acquires the lock, and waits in the queue if it is taken. Cancelling leaves the queue.

        The arguments, the result and the errors are those of `fencelock.redis.Lock.acquire`.
        """
        key, expiry = self._check_acquire(token)
        limit = self._wait_timeout(blocking, blocking_timeout)
        if self._is_fake:
            # Older versions of the library take no `sleep`.
            return self._record_fake_acquire(
                await super().acquire(blocking, blocking_timeout, token)
            )
        place: Place[Client] | None = None
        if (client := self._explicit_client) is None:
            place = self._find_place()
            client = place.client
            if self._wrapped_method():
                await self._run_check(self._check_place(place, client))
            elif place.needs_check(client):
                await self._check_serially(place, client)
        try:
            lease = await self._new_lock(client, key, expiry, token, sleep)._acquire(limit, None)
            if place is not None and lease.waited:
                await self._confirm_or_release(lease, client)
            return self._record_acquire(lease, token)
        except AcquireTimeoutError:
            return False
        except FencelockError as error:
            raise await self._failure(error) from error

    if TYPE_CHECKING:

        async def __aenter__(self) -> Self:
            """Acquires the lock. Redeclared, as the library's return type lacks `fence`."""

    async def locked(self) -> bool:
        """Whether any client holds the lock at this moment. This queries the server."""
        if self._can_read_key():
            return await super().locked()
        return bool((await self._inspect()).holders)

    async def owned(self) -> bool:
        """Whether `local.token` holds the lock at this moment. This queries the server."""
        if self._can_read_key() and not self._has_moved(self.local.token):
            return await super().owned()
        if self.local.token is None:
            return False
        if (fence := self._lease_fence()) is not None:
            return any(holder.fence == fence for holder in (await self._inspect()).holders)
        return await self._run_action(self.local.token, CHECK) is not None

    async def do_release(self, expected_token: str | bytes) -> None:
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
            await super().do_release(expected_token)  # type: ignore[arg-type]
        elif lease is not None:
            await self._call_engine(lease.begin_release)
        else:
            self._check_owned(await self._run_action(token, RELEASE, client=client), "release")

    async def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        """Adds `additional_time` seconds to the lock's TTL, or with `replace_ttl` sets the TTL.

        Raises:
            LockNotOwnedError: The token does not hold the lock, or the lock has no timeout.
            UnsupportedError: The lock is not on Redis, and would get shorter or last above 24 h.
        """
        self._reject_if_renewed()
        token = self.local.token
        if self._runs_script("extend", token):
            if self._may_be_lease():
                await self._run_action(token, ADD)
            return await super().do_extend(additional_time, replace_ttl)
        change = self._expiry_action(REPLACE if replace_ttl else ADD, additional_time)
        return self._check_extended(await self._run_action(token, *change))

    async def do_reacquire(self) -> Literal[True]:
        """Sets the lock's expiry to its `timeout`. A timeout of 0 changes nothing.

        Raises:
            LockNotOwnedError: The token does not hold the lock.
            UnsupportedError: The lock is not on Redis, and would get shorter.
        """
        token, timeout = self.local.token, self._expiry_seconds()
        if self._reacquires_by_script(timeout):
            if self._may_be_lease():
                await self._run_action(token, ADD)
            return await super().do_reacquire()
        return self._check_owned(
            await self._run_action(token, *self._expiry_action(SET, timeout)), "reacquire"
        )

    def _can_call_client(self) -> bool:
        # The library's client works only in asyncio, and not in trio.
        return asyncio._get_running_loop() is not None and super()._can_call_client()

    async def _run_check(self, check: Check[None]) -> None:
        try:
            await run_check_async(check, run_operation)
        except FencelockError as error:
            raise await self._failure(error) from error

    async def _check_serially(self, place: Place[Client], client: Client) -> None:
        """Checks that `client` sees the Redis client's keys, one task at a time.

        Simultaneous checks would make the pool open new connections. Those have not run the
        program's `SELECT`, so their checks would pass.
        """
        loop = asyncio._get_running_loop()
        mutex_loop, mutex = place.check_mutex
        if mutex_loop is not loop:
            mutex = asyncio.Lock()
            place.check_mutex = loop, mutex
        async with nullcontext() if loop is None else mutex:
            await self._run_check(self._check_place(place, client))

    async def _confirm_or_release(self, lease: LeaseBase, client: Client) -> None:
        """After a wait, checks that the Redis client still uses the lease's server and database.

        If the check fails, this releases the lease before it raises.
        """
        try:
            await run_check_async(self._confirm(lease, client), run_operation)
        except Exception:
            # Ignore a failed release: the lease may have expired, and otherwise the engine retries.
            with suppress(FencelockError):
                await run_operation(lease._native.begin_release)
            raise
        except BaseException:
            lease._native.give_back()
            raise

    async def _failure(self, error: FencelockError) -> Exception:
        """Returns the library's error for one of ours."""
        if has_cut_off(error):
            await asyncio.Event().wait()
        return self._translate_error(error)

    async def _inspect(self) -> Inspection:
        try:
            return await self._client.inspect(self._key())
        except FencelockError as error:
            raise await self._failure(error) from error

    async def _run_action(
        self, token: object, action: int, time: float = 0, client: Client | None = None
    ) -> float | None:
        """Runs an action by token. Returns the seconds left; None if the token holds no lock."""
        stored = self._to_bytes(token)
        client, arguments = (
            client or self._client_for(stored),
            (self._key(), stored, action, time, None),
        )
        left = await self._call_engine(client._native.begin_token_action, *arguments)
        if left is None and self._may_be_elsewhere(stored):
            await self._check_serially(self._find_place(), client)
        return left

    async def _call_engine(self, begin: Any, *args: object) -> float | None:  # noqa: ANN401
        try:
            left: float | None = await run_operation(begin, *args)
        except FencelockError as error:
            raise await self._failure(error) from error
        return left
