"""The clients of django-redis, whose `lock` returns a `fencelock.redis.Lock`."""

from typing import Any

from django_redis import client

from fencelock.django._locks import to_drop_in
from fencelock.redis import Lock

__all__ = ["DefaultClient", "HerdClient", "LockMixin", "SentinelClient", "ShardClient"]


class LockMixin:
    """Adds fencelock's locks to a custom `CLIENT_CLASS`. List it as the first base."""

    _params: dict[str, Any]

    def lock(self, *args: Any, **options: Any) -> Lock:
        """Creates a lock object from django-redis's arguments, without contacting the server."""
        parent: Any = super()
        return to_drop_in(parent.lock(*args, **options), Lock, self._params)


class DefaultClient(LockMixin, client.DefaultClient):
    """The `DefaultClient` of django-redis, with fencelock's locks."""


class HerdClient(LockMixin, client.HerdClient):
    """The `HerdClient` of django-redis, with fencelock's locks."""


class SentinelClient(LockMixin, client.SentinelClient):
    """The `SentinelClient` of django-redis, with fencelock's locks."""


class ShardClient(LockMixin, client.ShardClient):
    """The `ShardClient` of django-redis, with fencelock's locks."""
