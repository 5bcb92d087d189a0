import asyncio
import os
import unittest

import redis.asyncio
from stock import sell


class Stock(unittest.IsolatedAsyncioTestCase):
    async def test_no_more_is_sold_than_there_is(self) -> None:
        async with redis.asyncio.from_url(os.environ["REDIS_URL"]) as r:
            await r.set("stock:lamp", 3)
            sold = await asyncio.gather(*(sell(r, "lamp") for _ in range(10)))
        self.assertEqual(sum(sold), 3)
