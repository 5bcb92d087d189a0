from __future__ import annotations
from typing import Any
from django.core.cache.backends import redis
from fencelock.django._locks import drop_in_options
from fencelock.redis import Lock
__all__ = ['RedisCache']

class RedisCache(redis.RedisCache):

    def __init__(self, server: str | list[str], params: dict[str, Any]) -> None:
        """Takes the cache's `LOCATION` and settings. Django calls it."""
        super().__init__(server, params)
        self._lock_options = drop_in_options(params)

    def lock(self, key: str, version: int | None=None, *args: Any, **options: Any) -> Lock:
        ...
