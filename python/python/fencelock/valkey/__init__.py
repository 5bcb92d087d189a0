"""valkey-py's lock on fencelock: `r.lock(name, lock_class=fencelock.valkey.Lock)`."""

from valkey.lock import Lock as _LibraryLock

from fencelock._drop_in.synchronous import SyncDropIn
from fencelock.valkey import asyncio as asyncio

__all__ = ["Lock"]


class Lock(SyncDropIn, _LibraryLock):
    """valkey-py's `Lock` with a fair queue and a fencing token, `fence`.

    Arguments, methods and errors are those of valkey-py. The key is the same, so the two locks
    exclude each other. Locks with the same server and login share one client of fencelock.

    A lock is not renewed, and outlasts its process. Without a `timeout`, it has no expiry. With the
    keyword `renew=True`, a lock without a timeout is renewed instead: it ends with its process, or
    30 s after the start of a crash, a freeze or an outage.

    On fakeredis, valkey-py's own lock takes the key, and `fence` still grows.

    The keyword `client` takes a `fencelock.Client` to use instead of the shared one:
    `lock_class=functools.partial(Lock, client=client)`.

    Raises:
        InvalidArgumentError: A setting of the valkey-py client can't be read. Give `client` then.
    """

    _library = "valkey"
