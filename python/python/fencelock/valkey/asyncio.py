"""valkey-py's lock for asyncio: `r.lock(name, lock_class=fencelock.valkey.asyncio.Lock)`."""

from valkey.asyncio.lock import Lock as _LibraryLock

from fencelock._drop_in.asynchronous import AsyncDropIn

__all__ = ["Lock"]


class Lock(AsyncDropIn, _LibraryLock):
    """Like `fencelock.valkey.Lock`, with `await`. `client` takes a `fencelock.aio.Client`.

    As in valkey-py, a lost lock does not cancel the body of its `async with`.
    """

    _library = "valkey"
