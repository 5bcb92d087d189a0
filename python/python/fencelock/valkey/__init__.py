"""valkey-py's lock on fencelock: `r.lock(name, lock_class=fencelock.valkey.Lock)`."""

from valkey.lock import Lock as _LibraryLock

from fencelock._drop_in.synchronous import SyncDropIn
from fencelock.valkey import asyncio as asyncio

__all__ = ["Lock"]


class Lock(SyncDropIn, _LibraryLock):
    """valkey-py's `Lock` with a queue of waiters and a fencing token, `fence`.

    It behaves like `fencelock.redis.Lock`, with the arguments, methods and errors of valkey-py.
    """

    _library = "valkey"
