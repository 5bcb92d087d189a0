"""The clients of django-redis, whose `lock` returns a `fencelock.redis.Lock`."""

from __future__ import annotations

from typing import Any

from django_redis import client

from fencelock.django._locks import replaced
from fencelock.redis import Lock

__all__ = ["DefaultClient", "HerdClient", "LockMixin", "SentinelClient", "ShardClient"]


class LockMixin:
    """The first base of a `CLIENT_CLASS` of your own."""

    _params: dict[str, Any]

    def lock(self, *args: Any, **options: Any) -> Lock:
        """Describes a lock, with the arguments of django-redis. Nothing is sent."""
        theirs: Any = super()
        return replaced(theirs.lock(*args, **options), Lock, self._params)


class DefaultClient(LockMixin, client.DefaultClient):
    """The `DefaultClient` of django-redis, with fencelock's locks."""


class HerdClient(LockMixin, client.HerdClient):
    """The `HerdClient` of django-redis, with fencelock's locks."""


class SentinelClient(LockMixin, client.SentinelClient):
    """The `SentinelClient` of django-redis, with fencelock's locks."""


class ShardClient(LockMixin, client.ShardClient):
    """The `ShardClient` of django-redis, with fencelock's locks."""
