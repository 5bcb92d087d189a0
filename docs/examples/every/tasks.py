"""Runs a periodic task of Celery on one host.

Run beat on every host, for example with `celery -A tasks worker --beat`. Each beat process sends a
copy of the task, and `every` lets only one copy run.
"""

import os

import celery
import fencelock
from celery.signals import beat_init

app = celery.Celery("shop", broker=os.environ["BROKER_URL"])
app.conf.beat_schedule = {"cleanup": {"task": "cleanup", "schedule": 60}}
locks = fencelock.connect(lazy=True)


@app.task(name="cleanup")
@locks.every("cleanup", 60)
def cleanup(lease: fencelock.Lease) -> None:
    print(f"cleaning up with fencing token {lease.fence}")


@beat_init.connect
def call_at_start(**_: object) -> None:
    cleanup.delay()
