from __future__ import annotations
from typing import Any
from django_valkey import client
from django_valkey.async_cache.client import default
from fencelock.django._locks import to_drop_in
from fencelock.valkey import Lock
from fencelock.valkey.asyncio import Lock as AsyncLock
__all__ = ['AsyncDefaultClient', 'AsyncLockMixin', 'DefaultClient', 'LockMixin', 'SentinelClient']

class LockMixin:
    _params: dict[str, Any]

    def get_lock(self, *args: Any, **options: Any) -> Any:
        ...
    lock = get_lock

class AsyncLockMixin:
    _params: dict[str, Any]

    async def get_lock(self, *args: Any, **options: Any) -> Any:
        ...
    lock = aget_lock = get_lock

class DefaultClient(LockMixin, client.DefaultClient):
    pass

class SentinelClient(LockMixin, client.SentinelClient):
    pass

class AsyncDefaultClient(AsyncLockMixin, default.AsyncDefaultClient):
    pass
