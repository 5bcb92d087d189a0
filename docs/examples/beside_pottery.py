import os

import fencelock
import pottery
import redis

r = redis.Redis.from_url(os.environ["REDIS_URL"])
old = pottery.Redlock(key="invoice-17", masters={r}, auto_release_time=10)

# pottery puts "redlock:" before the name. While both are in use, do the same.
with fencelock.connect(prefix="redlock:") as client, client.lock("invoice-17", ttl=10) as lease:
    print("writing with fencing token", lease.fence)
    assert not old.acquire(blocking=False)
r.close()
