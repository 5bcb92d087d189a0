"""A web request takes a lock, and passes it to a task of Celery.

A failed `adopt` doesn't mean that the job is done. `adopt` raises `LockLostError` for a duplicate
job, a retried job, a job whose worker was killed, and a job that waited longer than `keep`. So if
`adopt` fails, the code below calls `acquire`. With the lock held, the worker checks in your own
database whether the job is already done.

After a failed `adopt`, other clients might have held the lock and changed your data, so read the
data again once you have the lock. With Redis as the broker, the jobs of a dead Celery worker are
redelivered after Celery's `visibility_timeout`, an hour by default. When Celery retries a task, its
monitoring events can show the task's arguments, including the secret string from `detach`.
"""

import os

import exports  # your code
import fencelock
from celery import Celery

TTL, KEEP = 10, 600
app = Celery("tasks", broker=os.environ["CELERY_BROKER_URL"])
locks = fencelock.connect(lazy=True)


def request_export(customer: int, job: str) -> None:
    """Runs in the web request. `job` is unique, such as the id of a row."""
    with locks.lock(f"export-{customer}", ttl=TTL).acquire(timeout=5) as lease:
        detached = lease.detach(keep=KEEP)
    export.apply_async((customer, job, detached), argsrepr=repr((customer, job)))  # logs no secret


@app.task(
    acks_late=True,
    reject_on_worker_lost=True,
    autoretry_for=(Exception,),
    retry_backoff=True,
    max_retries=None,
)
def export(customer: int, job: str, detached: str) -> None:
    try:
        lease = locks.adopt(detached, ttl=TTL)
    except fencelock.LockLostError:
        lease = locks.lock(f"export-{customer}", ttl=TTL).acquire(timeout=30)
    with lease:
        if not exports.is_done(job):
            exports.write(job, lease.fence)  # also records, in one transaction, that it is done
