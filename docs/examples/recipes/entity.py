"""Runs one job for each entity, and again after a change during a run. Also copy clients.py.

Whenever you commit an update to an entity, call the recipe's `changed` function. Make that call
from a background task with automatic retries. The job must read the entity's current data itself.

The lock has `until_commit=False`, as the recipe's last check needs a lock that is free at its
release, even inside a database transaction.

After a failure, an entity can stay unfinished, so run a timer that retries its job. About once a
minute, get the list of entities from `unfinished()`, and call `catch_up` for each of them. Any
number of hosts may run this timer.

What can go wrong:

- If Redis is down, your call to `changed` fails, and may not have recorded the change. Retry the
  call. If Redis goes down during the job, the entity stays in the `unfinished()` list.
- If the lease is lost, your call to `changed` or `catch_up` raises `LockLostError`. The old job may
  still be running when the next job starts. To reject the old job's writes, check `lease.fence` in
  your database.
- If the process crashes or the job raises an error, the next `catch_up` or `changed` call reruns
  the job.
"""

from collections.abc import Callable

import fencelock
from clients import locks, r

Job = Callable[[str, fencelock.Lease], object]


def changed(entity: str, job: Job) -> None:
    r.sadd("sync:changed", entity)
    catch_up(entity, job)


def catch_up(entity: str, job: Job) -> None:
    lock = locks.lock(f"sync-job:{entity}", ttl=10, until_commit=False)
    while (lease := lock.try_acquire()) is not None:
        with lease:
            data = fencelock.fenced(r, lease)
            [_, is_due] = data.run(
                ("SMOVE", "sync:changed", "sync:begun", entity), ("SISMEMBER", "sync:begun", entity)
            )
            if is_due:
                job(entity, lease)
                data.run(("SREM", "sync:begun", entity))
        # Check after the release: until then, other callers leave their change to this one.
        if not r.sismember("sync:changed", entity):
            return


def unfinished() -> list[str]:
    return [str(entity) for entity in r.sunion(["sync:changed", "sync:begun"])]
