"""Django's own cache on Redis, with the `lock` that django-redis has."""

from typing import Any

from django.core.cache.backends import redis

from fencelock.django._locks import drop_in_options
from fencelock.redis import Lock

__all__ = ["RedisCache"]


class RedisCache(redis.RedisCache):
    """A `BACKEND` that adds `lock` to Django's `RedisCache`."""

    def __init__(self, server: str | list[str], params: dict[str, Any]) -> None:
        """Takes the cache's `LOCATION` and settings. Django calls it."""
        super().__init__(server, params)
        self._lock_options = drop_in_options(params)

    def lock(self, key: str, version: int | None = None, *args: Any, **options: Any) -> Lock:
        """Creates a lock object for the cache's first server, without contacting it.

        Args:
            key: The lock's name. It gets the cache's prefix and version, as any other key.
            version: The key's version. Default: the cache's `VERSION`.
            args: The arguments of redis-py's `Lock` after the name, such as `timeout`.
            options: The keyword arguments of redis-py's `Lock`.
        """
        key = self.make_and_validate_key(key, version=version)
        library_client = self._cache.get_client(key, write=True)
        return Lock(library_client, key, *args, **(self._lock_options | options))
