"""The clients of django-valkey, whose `lock` returns a `fencelock.valkey.Lock`."""

from __future__ import annotations

from typing import Any

from django_valkey import client
from django_valkey.async_cache.client import default
from valkey.asyncio.lock import Lock as TheirAsyncLock
from valkey.lock import Lock as TheirLock

from fencelock.django._locks import replaced
from fencelock.valkey import Lock
from fencelock.valkey.asyncio import Lock as AsyncLock

__all__ = ["AsyncDefaultClient", "AsyncLockMixin", "DefaultClient", "LockMixin", "SentinelClient"]


class LockMixin:
    """The first base of any other synchronous `CLIENT_CLASS`."""

    _params: dict[str, Any]

    def get_lock(self, *args: Any, **options: Any) -> Any:
        """Describes a lock, with the arguments of django-valkey. A `lock_class` stays as it is."""
        theirs: Any = super()
        lock = theirs.get_lock(*args, **options)
        return replaced(lock, Lock, self._params) if type(lock) is TheirLock else lock

    lock = get_lock


class AsyncLockMixin:
    """The first base of any other asynchronous `CLIENT_CLASS`."""

    _params: dict[str, Any]

    async def get_lock(self, *args: Any, **options: Any) -> Any:
        """Describes a lock, with the arguments of django-valkey. A `lock_class` stays as it is."""
        theirs: Any = super()
        lock = await theirs.get_lock(*args, **options)
        return replaced(lock, AsyncLock, self._params) if type(lock) is TheirAsyncLock else lock

    lock = aget_lock = get_lock


class DefaultClient(LockMixin, client.DefaultClient):
    """The `DefaultClient` of django-valkey, with fencelock's locks."""


class SentinelClient(LockMixin, client.SentinelClient):
    """The `SentinelClient` of django-valkey, with fencelock's locks."""


class AsyncDefaultClient(AsyncLockMixin, default.AsyncDefaultClient):
    """The `AsyncDefaultClient` of django-valkey, with fencelock's locks."""
