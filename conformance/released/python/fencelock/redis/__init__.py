from redis.lock import Lock as _LibraryLock
from fencelock._drop_in.synchronous import SyncDropIn
from fencelock.redis import asyncio as asyncio
__all__ = ['Lock']

class Lock(SyncDropIn, _LibraryLock):
    _library = 'redis'
