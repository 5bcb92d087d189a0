"""The methods of a lock for asyncio."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, Self

from fencelock._drop_in import base, holdings
from fencelock._drop_in.base import ADD, CHECK, RELEASE, SET, Base
from fencelock.aio._port import outcome
from fencelock.aio.client import Client
from fencelock.client import Inspection
from fencelock.errors import AcquireTimeoutError, FencelockError

if TYPE_CHECKING:
    from redis.asyncio.lock import Lock as Theirs
else:
    Theirs = object


class Awaiting(Base[Client], Theirs):
    """Replaces the methods of the library's `Lock` that talk to the server."""

    _kind = Client
    _lock_module = ".asyncio.lock"

    async def acquire(
        self,
        blocking: bool | None = None,
        blocking_timeout: float | None = None,
        token: str | bytes | None = None,
        *,
        sleep: float | None = None,
    ) -> bool:
        """Acquires the lock, and waits in the queue if it is taken. A cancelled call leaves it.

        Args:
            blocking: False makes one attempt. Default: the lock's `blocking`.
            blocking_timeout: The longest wait in seconds. Default: the lock's `blocking_timeout`.
            token: The value to store in the key. Default: a random one, then in `local.token`.
            sleep: It has no effect, as the server notifies waiters.

        Returns:
            Whether the lock is held now.

        Raises:
            ConnectionError: The library's error, if the server can't be reached.
            InvalidArgumentError: The name, a time or the token can't be used, or `do_acquire` or
                the client's `set` is replaced.
            UnsupportedError: The lock is not on Redis, and has a token or a timeout above 24 h.
        """
        self._check_acquire(token)
        limit = self._limit(blocking, blocking_timeout)
        if self._is_fake:
            # Older versions of the library take no `sleep`.
            return self._keep_fake(await super().acquire(blocking, blocking_timeout, token))
        try:
            lock = self._configured(self._client.lock(self._key(), ttl=base.RENEWED_TTL), token)
            return self._keep(await lock._acquire(limit, None), token)
        except AcquireTimeoutError:
            return False
        except FencelockError as error:
            raise self._translated(error) from error

    if TYPE_CHECKING:

        async def __aenter__(self) -> Self:
            """Acquires the lock. The library's own annotation would hide `fence`."""

    async def locked(self) -> bool:
        """Whether any client holds the lock at this moment. It asks the server."""
        if not self._has_own_client:
            return await super().locked()
        return bool((await self._inspect()).holders)

    async def owned(self) -> bool:
        """Whether `local.token` holds the lock at this moment. It asks the server."""
        if not self._has_own_client:
            return await super().owned()
        if self.local.token is None:
            return False
        holding = self._holding(self._encoded(self.local.token))
        if holding is not None and holding.native is not None:
            # ZooKeeper takes no calls by token.
            return any(one.fence == holding.fence for one in (await self._inspect()).holders)
        return await self._act(self.local.token, CHECK) is not None

    async def do_release(self, expected_token: str | bytes) -> None:
        """Releases the lock that has this token, also one of another process.

        Raises:
            LockNotOwnedError: The token does not hold the lock.
        """
        lease = holdings.take_lease(self._encoded(expected_token))
        if self._is_released_by_library():
            if lease is not None:
                lease.abandon()
            await super().do_release(expected_token)  # type: ignore[arg-type]
        elif lease is not None:
            await self._call(lease.begin_release)
        else:
            self._confirmed(await self._act(expected_token, RELEASE), "release")

    async def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        """Adds so many seconds to the lock's expiry, or sets the expiry to them.

        Raises:
            LockNotOwnedError: The token does not hold the lock, or the lock has no timeout.
            UnsupportedError: The lock is not on Redis, and would get shorter or last above 24 h.
        """
        self._refuse_renewed()
        token = self.local.token
        if self._is_changed_by_library("extend"):
            if self._may_be_lease():
                await self._act(token, ADD)
            return await super().do_extend(additional_time, replace_ttl)
        action = self._extension(await self._act(token, CHECK), additional_time, replace_ttl)
        return self._confirmed(await self._act(token, *action), "extend")

    async def do_reacquire(self) -> Literal[True]:
        """Sets the lock's expiry to its `timeout`. A timeout of 0 changes nothing.

        Raises:
            LockNotOwnedError: The token does not hold the lock.
            UnsupportedError: The lock is not on Redis, and would get shorter.
        """
        token, timeout = self.local.token, self._timeout()
        # With a timeout of 0, the script of redis-py before 8.2 would delete the key.
        if self._is_fake or (timeout and self._is_changed_by_library("reacquire")):
            if self._may_be_lease():
                await self._act(token, ADD)
            return await super().do_reacquire()
        return self._confirmed(await self._act(token, SET if timeout else CHECK, timeout), "extend")

    async def _inspect(self) -> Inspection:
        try:
            return await self._client.inspect(self._key())
        except FencelockError as error:
            raise self._translated(error) from error

    async def _act(self, token: object, action: int, time: float = 0) -> float | None:
        """Acts on the lock. Returns how many seconds it lasts; None if the token has lost it."""
        native, arguments = self._client._native, (self._key(), self._encoded(token), action, time)
        return await self._call(native.begin_token_action, *arguments, None)

    async def _call(self, begin: Any, *args: object) -> float | None:  # noqa: ANN401
        try:
            left: float | None = await outcome(begin, *args)
        except FencelockError as error:
            raise self._translated(error) from error
        return left
