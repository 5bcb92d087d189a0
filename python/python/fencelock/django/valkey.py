"""The clients of django-valkey, whose `lock` returns a `fencelock.valkey.Lock`."""

from typing import Any

from django_valkey import client
from django_valkey.async_cache.client import default

from fencelock.django._locks import to_drop_in
from fencelock.valkey import Lock
from fencelock.valkey.asyncio import Lock as AsyncLock

__all__ = ["AsyncDefaultClient", "AsyncLockMixin", "DefaultClient", "LockMixin", "SentinelClient"]


class LockMixin:
    """Adds fencelock's locks to a custom synchronous `CLIENT_CLASS`. List it as the first base."""

    _params: dict[str, Any]

    def get_lock(self, *args: Any, **options: Any) -> Any:
        """Creates a lock object from django-valkey's arguments. A custom `lock_class` is kept."""
        parent: Any = super()
        return to_drop_in(parent.get_lock(*args, **options), Lock, self._params)

    lock = get_lock
    """Another name for `get_lock`."""


class AsyncLockMixin:
    """Adds fencelock's locks to a custom asynchronous `CLIENT_CLASS`. List it as the first base."""

    _params: dict[str, Any]

    async def get_lock(self, *args: Any, **options: Any) -> Any:
        """Creates a lock object from django-valkey's arguments. A custom `lock_class` is kept."""
        parent: Any = super()
        return to_drop_in(await parent.get_lock(*args, **options), AsyncLock, self._params)

    lock = aget_lock = get_lock
    """Another name for `get_lock`."""


class DefaultClient(LockMixin, client.DefaultClient):
    """The `DefaultClient` of django-valkey, with fencelock's locks."""


class SentinelClient(LockMixin, client.SentinelClient):
    """The `SentinelClient` of django-valkey, with fencelock's locks."""


class AsyncDefaultClient(AsyncLockMixin, default.AsyncDefaultClient):
    """The `AsyncDefaultClient` of django-valkey, with fencelock's locks."""
