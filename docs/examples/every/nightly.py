"""Runs a job on one host at 03:00. The calls at 04:00 and 05:00 make up for a failed run."""

import fencelock
from apscheduler.schedulers.blocking import BlockingScheduler

locks = fencelock.connect(lazy=True)
scheduler = BlockingScheduler(job_defaults={"misfire_grace_time": None})


@scheduler.scheduled_job("cron", hour="3,4,5", timezone="UTC")
@locks.every("backup", 24 * 3600)
def backup(lease: fencelock.Lease) -> None:
    print(f"backing up with fencing token {lease.fence}")


scheduler.start()
