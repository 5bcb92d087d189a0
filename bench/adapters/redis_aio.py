"""redis.asyncio's own Lock, with its C parser (hiredis).

Everything is at its defaults except the connection pool: the default one refuses a 101st concurrent
command, and this one makes it wait.
"""

import asyncio
import functools
import sys

from py_serve_aio import serve
from redis.asyncio import BlockingConnectionPool, Redis
from redis.asyncio.lock import Lock
from redis.utils import HIREDIS_AVAILABLE

# Lock's documented default: a waiter sleeps this long between two attempts.
POLL_MS = 100


async def main() -> None:
    if not HIREDIS_AVAILABLE:
        sys.exit("hiredis is missing; without it redis-py would be shown slower than it is")
    pool = BlockingConnectionPool.from_url(sys.argv[1], max_connections=100, timeout=None)
    client = Redis(connection_pool=pool)

    async def fresh(name: str) -> None:
        async with client.lock(name, timeout=10):
            pass

    @functools.cache
    def described(name: str) -> Lock:
        return client.lock(name, timeout=10)

    async def acquire(name: str) -> Lock:
        lock = described(name)
        await lock.acquire()
        return lock

    async def release(lock: Lock) -> None:
        await lock.release()

    await serve("redis-aio", fresh, acquire, release, POLL_MS)


asyncio.run(main())
