from __future__ import annotations
from typing import Any
from django_redis import client
from fencelock.django._locks import to_drop_in
from fencelock.redis import Lock
__all__ = ['DefaultClient', 'HerdClient', 'LockMixin', 'SentinelClient', 'ShardClient']

class LockMixin:
    _params: dict[str, Any]

    def lock(self, *args: Any, **options: Any) -> Lock:
        ...

class DefaultClient(LockMixin, client.DefaultClient):
    pass

class HerdClient(LockMixin, client.HerdClient):
    pass

class SentinelClient(LockMixin, client.SentinelClient):
    pass

class ShardClient(LockMixin, client.ShardClient):
    pass
