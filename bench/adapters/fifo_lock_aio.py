"""redis-fifo-lock's FifoLock: a queue, fencing tokens, and a renewed lease of 10 s.

Its requirements can't be locked beside the other contenders', so it has an environment of its own.
"""

import asyncio
import functools
import sys

from py_serve_aio import Keep, serve
from redis.asyncio import Redis
from redis_fifo_lock import FifoLock  # type: ignore[import-not-found]


async def main() -> None:
    # A waiter keeps a connection of its own, and the default pool refuses a 101st.
    client = Redis.from_url(sys.argv[1], max_connections=10_000)

    async def fresh(name: str) -> None:
        lock = FifoLock(client, name)
        await lock.release(await lock.acquire())

    @functools.cache
    def described(name: str, ttl: float = 10) -> FifoLock:
        return FifoLock(client, name, lease_ms=int(ttl * 1000))

    async def acquire(name: str) -> tuple[FifoLock, object]:
        lock = described(name)
        return lock, await lock.acquire()

    async def take(name: str, ttl: float) -> tuple[FifoLock, object]:
        lock = described(name, ttl)
        return lock, await lock.acquire()

    async def release(held: tuple[FifoLock, object]) -> None:
        lock, lease = held
        await lock.release(lease)

    def is_held(held: tuple[FifoLock, object]) -> bool:
        return not held[1].lost.is_set()  # type: ignore[attr-defined]

    # Its waiters are woken by the server (BLPOP), and do not poll.
    await serve("redis-fifo-lock", fresh, acquire, release, keep=Keep(take, is_held))


asyncio.run(main())
