"""redis-py's lock for asyncio: `r.lock(name, lock_class=fencelock.redis.asyncio.Lock)`."""

from redis.asyncio.lock import Lock as _LibraryLock

from fencelock._drop_in.asynchronous import AsyncDropIn

__all__ = ["Lock"]


class Lock(AsyncDropIn, _LibraryLock):
    """Like `fencelock.redis.Lock`, with `await`. `client` takes a `fencelock.aio.Client`.

    As in redis-py, a lost lock does not cancel the body of its `async with`, and a cancelled
    `extend` or `reacquire` might still take effect, also after another client's later one.
    """

    _library = "redis"
