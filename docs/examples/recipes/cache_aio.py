"""Fills a cache once, in asyncio. Also copy clients_aio.py.

cache.py says how it works, and what can go wrong. Cancelling a caller also cancels its `compute`
call, and the next waiter starts the computation again. If your requests have short deadlines,
`compute` may be cancelled every time. To let `compute` finish, call
`await asyncio.shield(cached(key, compute))`.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import cast
from weakref import WeakValueDictionary

import fencelock.aio
from clients_aio import locks, r

gates: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()


async def read(key: str) -> str | None:
    return cast("str | None", await r.get(key))  # the client decodes its responses


async def cached(key: str, compute: Callable[[], Awaitable[str]]) -> str:
    gate = gates.setdefault(key, asyncio.Semaphore(8))
    async with asyncio.timeout(30):
        await gate.acquire()
    try:
        return await fill(key, compute) if (value := await read(key)) is None else value
    finally:
        gate.release()


async def fill(key: str, compute: Callable[[], Awaitable[str]]) -> str:
    lock = locks.lock(f"fill:{key}", ttl=10, until_commit=False)
    if (lease := await lock.try_acquire()) is None:
        reader = locks.lock(lock.name, ttl=10, shared=True)
        async with reader.acquire(timeout=30):
            if (value := await read(key)) is not None:
                return value
        lease = await lock.acquire(timeout=30)  # the holder has failed
    async with lease:
        if (value := await read(key)) is None:  # an earlier holder may have stored it
            value = await compute()
            await fencelock.aio.fenced(r, lease).run(("SET", key, value, "EX", 300))
        return value
