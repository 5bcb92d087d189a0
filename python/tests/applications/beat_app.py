"""A Celery app with celery-redbeat, whose lock is the drop-in. `REDIS_URL` names its server."""

import functools
import os
from typing import Any

import celery
import redis

import fencelock.redis

URL = os.environ["REDIS_URL"]


class CountingLock(fencelock.redis.Lock):
    """Records the fencing token at each tick, as RedBeat extends its lock once in a tick."""

    def extend(self, *args: Any, **options: Any) -> Any:
        result = super().extend(*args, **options)
        self.redis.rpush(f"ticks:{os.getpid()}", self.fence)
        return result


# RedBeat has no setting for its lock's class.
client_class: Any = redis.Redis
client_class.lock = functools.partialmethod(redis.Redis.lock, lock_class=CountingLock)

app = celery.Celery(broker=URL)
app.conf.update(
    redbeat_redis_url=URL,
    redbeat_lock_timeout=1500,
    beat_scheduler="redbeat.RedBeatScheduler",
    beat_max_loop_interval=0.05,
    beat_schedule={"often": {"task": "often", "schedule": 0.1}},
)
