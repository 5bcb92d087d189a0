"""The job of docs/examples/passing in a real Celery worker, with retries, kills and delays."""

import signal
import sys
from pathlib import Path

import fencelock
import redis
from pages import marked
from programs import HANG_LIMIT, Program, run, write_files

CLAIMED = {"passing/tasks.py"}

# The first run of a job fails as its name says.
EXPORTS = """
import os, signal
import redis

r = redis.Redis.from_url(os.environ["REDIS_URL"])

def is_done(job):
    return r.exists(f"done:{job}")

def write(job, fence):
    if r.incr(f"tries:{job}") == 1:
        if job == "retried":
            raise OSError
        if job == "process killed":
            os.kill(os.getpid(), signal.SIGKILL)
        if job == "worker killed":
            os.killpg(0, signal.SIGKILL)
    r.incr(f"done:{job}")
"""

# These settings only shorten Celery's waits.
WORKER = """
from celery.signals import task_success
from exports import r
from tasks import app

app.conf.worker_lost_wait = 0.1
app.conf.broker_transport_options = {"visibility_timeout": 1}

@task_success.connect
def count(sender, **_):
    r.incr(f"ended:{sender.request.args[1]}")
"""

SEND = """
import sys
import tasks

send = tasks.export.apply_async
for job in sys.argv[1:]:
    tasks.KEEP = 3 if job == "late" else 600
    times = 2 if job == "duplicate" else 1
    tasks.export.apply_async = lambda *args, **more: [send(*args, **more) for _ in range(times)]
    tasks.request_export(job, job)
"""


def test_each_job_is_done_once(redis_url: str, tmp_path: Path) -> None:
    example = marked("passing/")["tasks.py"].replace("TTL, KEEP = 10,", "TTL, KEEP = 3,")
    files = {"tasks.py": example, "exports.py": EXPORTS, "worker.py": WORKER, "send.py": SEND}
    write_files(tmp_path, files)
    celery = "-m celery -A worker worker --concurrency 2 --without-mingle --without-gossip"
    command = [sys.executable, *celery.split()]
    env = {"FENCELOCK_URL": redis_url, "CELERY_BROKER_URL": redis_url}
    jobs = ["late", "plain", "duplicate", "retried", "process killed", "worker killed"]

    with fencelock.connect(redis_url) as client, redis.Redis.from_url(redis_url) as r:
        run([sys.executable, "send.py", "worker killed"], tmp_path, env)
        with Program(command, tmp_path, **env) as worker:
            worker.process.wait(HANG_LIMIT)
            assert worker.process.returncode == -signal.SIGKILL
        run([sys.executable, "send.py", *jobs[:-1]], tmp_path, env)
        # The queue is slow: no worker runs until the first detached lease has expired.
        with client.lock("export-late").acquire(HANG_LIMIT):
            pass
        with Program(command, tmp_path, **env) as worker:
            worker.wait_for(lambda: all(r.exists(f"ended:{job}") for job in jobs), "the jobs")
            worker.wait_for(lambda: r.get("ended:duplicate") != b"1", "the duplicate")
        done = {job: r.get(f"done:{job}") for job in jobs}
    assert done == dict.fromkeys(jobs, b"1")
