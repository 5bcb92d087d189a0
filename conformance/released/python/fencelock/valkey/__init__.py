from valkey.lock import Lock as _LibraryLock
from fencelock._drop_in.synchronous import SyncDropIn
from fencelock.valkey import asyncio as asyncio
__all__ = ['Lock']

class Lock(SyncDropIn, _LibraryLock):
    _library = 'valkey'
