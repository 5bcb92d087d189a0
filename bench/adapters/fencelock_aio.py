"""fencelock's asyncio API, at its defaults (TTL 10 s, renewed)."""

import asyncio
import functools
import sys
import time
from collections.abc import Awaitable

import fencelock.aio
from py_serve_aio import Keep, serve


async def main() -> None:
    # `maturin develop` points into the source tree, and builds without optimisation.
    if "site-packages" not in fencelock.__file__:
        sys.exit("fencelock is a development install; pip install ./python makes a release build")
    client = await fencelock.aio.connect(sys.argv[1])

    async def fresh(name: str) -> None:
        async with client.lock(name):
            pass

    @functools.cache
    def described(name: str) -> fencelock.aio.Lock:
        return client.lock(name, ttl=10)

    def acquire(name: str) -> Awaitable[fencelock.aio.Lease]:
        return described(name).acquire()

    def take(name: str, ttl: float) -> Awaitable[fencelock.aio.Lease]:
        return client.lock(name, ttl=ttl).acquire()

    async def scopes(name: str, count: int) -> list[int]:
        lock, samples = client.lock(name, confirm_release=False), []
        for _ in range(count):
            start = time.monotonic_ns()
            async with lock:
                pass
            samples.append(time.monotonic_ns() - start)
        return samples

    keep = Keep(take, fencelock.aio.Lease.is_held)
    release = fencelock.aio.Lease.release
    await serve("fencelock-aio", fresh, acquire, release, keep=keep, scopes=scopes)


asyncio.run(main())
