"""Celery's pool of greenlets: `celery worker -P gevent`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from conftest import eventually

pytestmark = pytest.mark.unix("fork")

WORKER = "celery -A tasks worker -P gevent -c 10 --without-mingle --without-gossip"

TASKS = """
import os, time
import celery, celery.signals
import fencelock

app = celery.Celery("tasks", broker="filesystem://")
options = {"data_folder_in": "queue", "data_folder_out": "queue", "control_folder": "control"}
app.conf.broker_transport_options = options | {"polling_interval": 0.1}

lock = fencelock.connect().lock(os.environ["LOCK"], ttl=600)
fences = []

@app.task
def work():
    with lock as lease:
        # The other tasks arrive meanwhile, and wait.
        time.sleep(0.01)
        fences.append(lease.fence)
        if len(fences) == 10:
            with open("fences", "w") as file:
                print(*fences, file=file)

@celery.signals.worker_ready.connect
def begin(**_):
    for _ in range(10):
        work.delay()
"""


@pytest.mark.server
def test_tasks_exclude_each_other(tmp_path: Path, url: str, name: str) -> None:
    (tmp_path / "tasks.py").write_text(TASKS)
    (tmp_path / "queue").mkdir()
    log, fences = tmp_path / "log", tmp_path / "fences"
    with log.open("w") as output:
        worker = subprocess.Popen(
            [sys.executable, "-m", *WORKER.split()],
            cwd=tmp_path,
            env=os.environ | {"FENCELOCK_URL": url, "LOCK": name},
            stdout=output,
            stderr=subprocess.STDOUT,
        )
    try:
        eventually(lambda: fences.exists() and fences.read_text().endswith("\n"), "the tasks")
        numbers = [int(fence) for fence in fences.read_text().split()]
        assert numbers == sorted(set(numbers))
    finally:
        # A graceful shutdown would take 5 s.
        worker.kill()
        worker.wait()
        print(log.read_text())
