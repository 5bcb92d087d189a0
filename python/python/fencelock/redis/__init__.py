"""redis-py's lock on fencelock: `r.lock(name, lock_class=fencelock.redis.Lock)`."""

from redis.lock import Lock as _LibraryLock

from fencelock._drop_in.synchronous import SyncDropIn
from fencelock.redis import asyncio as asyncio

__all__ = ["Lock"]


class Lock(SyncDropIn, _LibraryLock):
    """redis-py's `Lock` with a queue of waiters and a fencing token, `fence`.

    Arguments, methods and errors are those of redis-py. The key is the same, so the two locks
    exclude each other. Locks with the same server and login share one client of fencelock.

    A lock is not renewed, and outlasts its process. Without a `timeout`, it has no expiry. With the
    keyword `renew=True`, a lock without a timeout is renewed instead: it ends with its process, or
    30 s after the start of a crash, a freeze or an outage. With both `renew=True` and a `timeout`,
    `acquire` raises `InvalidArgumentError`.

    The Redis client may be behind a wrapper that forwards to it, such as `FlaskRedis`.

    On fakeredis, redis-py's own lock takes the key, and `fence` still grows.

    The keyword `client` takes a `fencelock.Client` to use instead of the shared one:
    `lock_class=functools.partial(Lock, client=client)`.

    Raises:
        InvalidArgumentError: A setting of the redis-py client can't be read. Give `client` then.

    Differences from redis-py:
        - Random owner tokens begin with `fl1-`, and are not UUIDs.
        - An invalid argument raises `InvalidArgumentError` instead of `LockError`, so that an
          `except LockError` clause can't hide the mistake.
        - If the server doesn't respond, you get a `ConnectionError`, never a `TimeoutError`. During
          an outage, `acquire` keeps trying for `blocking_timeout` seconds. Without a
          `blocking_timeout`, `acquire` gives up after 30 s of outage. `blocking=False` makes one
          attempt.
        - A server that refuses writes, such as a full one, counts as an outage. The error has
          redis-py's class, such as `OutOfMemoryError`, and is also a `ConnectionError`.
        - After 5 s without a response, `extend`, `reacquire` and `release` raise a
          `ConnectionError`, but might still take effect. The release is retried in the background.
        - If the lock's key holds another Redis type, such as a hash, `acquire` raises a
          `ResponseError` instead of treating the lock as taken.
        - If you change the address, the database or the login in the client's connection pool, the
          next acquire follows. Held locks stay where they were taken. Call the pool's
          `disconnect()` and `reset()`, as a client whose connections lead to the old place is
          refused. A call that is waiting there ends with a `ConnectionError`. Waiting calls, and
          locks with `renew=True`, keep the old login. For a cluster, create a new `RedisCluster`.
        - Before the first lock of a pool, the client sets the key `NAME:fl:probe:…`, and fencelock
          deletes it. That call waits and fails as redis-py's own acquire does, whatever
          `blocking_timeout` is. If the client has other keys than its settings say, as after
          `select(3)`, `acquire` raises `InvalidArgumentError`: write `Redis(db=3)`. To notice a
          later `select()`, the drop-in wraps that method of the library, and then checks each lock.
        - The drop-in never calls `do_acquire`. If you override or patch that method, `acquire`
          raises `InvalidArgumentError`. In tests, patch `fencelock.redis.Lock.acquire` instead of
          `redis.lock.Lock.acquire`.
        - If your client or its wrapper overrides `set` or `execute_command`, as for tracing, the
          drop-in checks that the override doesn't rename keys. It sets the probe before each
          acquire. If the override renames keys, the drop-in refuses
          to acquire the lock. To use a key prefix, create a fencelock client with that `prefix`,
          and pass it as `client=`. The drop-in then skips the check.
        - If your own script releases the lock, through `lua_release` or `evalsha`, the first waiter
          is not notified, and detects the release by polling. With a custom `lua_extend` or
          `lua_reacquire` script, the call doesn't wait for replicas, even if `min_replicas` is set.
        - If `extend` sets a lock's remaining time to zero or less, the lock stays held, as in
          redis-py 8.2. Likewise, `reacquire()` doesn't release a lock that was created with
          `timeout=0`.
        - With `client=`, you can use a store other than Redis. Only Redis can keep a lock that
          never expires. In other stores, a lock without a `timeout` has a TTL, and the drop-in
          keeps renewing the lock. Custom Lua scripts are accepted only on Redis. On ZooKeeper, a
          lock with a `timeout` has further limits (`docs/migrate/index.md`).
    """

    _library = "redis"
