"""The clients of the recipes, for asyncio."""

import os

import fencelock.aio
import redis.asyncio

pool = redis.asyncio.BlockingConnectionPool.from_url(
    os.environ["REDIS_URL"], decode_responses=True, socket_timeout=5
)
r = redis.asyncio.Redis(connection_pool=pool)
locks = fencelock.aio.connect(lazy=True)  # FENCELOCK_URL
