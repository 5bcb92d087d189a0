from valkey.asyncio.lock import Lock as _LibraryLock
from fencelock._drop_in.asynchronous import AsyncDropIn
__all__ = ['Lock']

class Lock(AsyncDropIn, _LibraryLock):
    _library = 'valkey'
