"""The clients of the recipes.

The Python recipes are written for threads or gevent. The cache recipe also has an asyncio version.
In asyncio, call the other recipes through `loop.run_in_executor` with a dedicated
`ThreadPoolExecutor`. Each waiter occupies a thread, so waiters could fill asyncio's default
executor and delay its other work, such as DNS look-ups.
"""

import os

import fencelock
import redis

# This pool waits for a free connection. The default one fails when all are in use.
pool = redis.BlockingConnectionPool.from_url(
    os.environ["REDIS_URL"], decode_responses=True, socket_timeout=5
)
r = redis.Redis(connection_pool=pool)
locks = fencelock.connect(lazy=True)  # FENCELOCK_URL
