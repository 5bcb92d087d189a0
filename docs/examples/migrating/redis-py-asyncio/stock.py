"""Sells each item of a stock once."""

import redis.asyncio


async def sell(r: redis.asyncio.Redis, item: str) -> bool:
    async with r.lock(f"item:{item}", timeout=60):
        left = int(await r.get(f"stock:{item}") or 0)
        if left > 0:
            await r.set(f"stock:{item}", left - 1)
        return left > 0
