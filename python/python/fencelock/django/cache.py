"""Django's own cache on Redis, with the `lock` that django-redis has."""

from __future__ import annotations

from typing import Any

from django.core.cache.backends import redis

from fencelock.django._locks import keywords
from fencelock.redis import Lock

__all__ = ["RedisCache"]


class RedisCache(redis.RedisCache):
    """A `BACKEND` that adds `lock` to Django's `RedisCache`."""

    def __init__(self, server: str | list[str], params: dict[str, Any]) -> None:
        """Takes the cache's `LOCATION` and settings. Django calls it."""
        super().__init__(server, params)
        self._fencelock = keywords(params)

    def lock(self, key: str, version: int | None = None, *args: Any, **options: Any) -> Lock:
        """Describes a lock on the cache's first server. Nothing is sent.

        Args:
            key: The lock's name. It gets the cache's prefix and version, as any other key.
            version: The key's version. Default: the cache's `VERSION`.
            args: The arguments of redis-py's `Lock` after the name, such as `timeout`.
            options: The same by name.
        """
        key = self.make_and_validate_key(key, version=version)
        theirs = self._cache.get_client(key, write=True)
        return Lock(theirs, key, *args, **(self._fencelock | options))
