"""gunicorn --preload: a client created and used in the master, and then in its forked workers."""

import os
import re
import signal
import subprocess
import sys
import threading
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
import redis

import fencelock
from conftest import HANG_LIMIT, eventually, waiters

pytestmark = pytest.mark.unix("fork")

WORKERS = 3

APP = """
import contextlib, os, threading
import fencelock

client = fencelock.connect()
lock = client.lock(os.environ["LOCK"], ttl=4)
# The master holds this lease for as long as it lives.
lease = lock.acquire()

def wait():
    with contextlib.suppress(fencelock.ClosedError):
        lock.acquire()

threading.Thread(target=wait, daemon=True).start()
while client.inspect(lock.name).waiters == 0:
    pass

def app(environ, start_response):
    if environ["PATH_INFO"] == "/section":
        with client.lock(lock.name + "-section") as own:
            body = f"{os.getpid()} {own.fence}"
    else:
        body = f"{lease.lost_reason()} {lock.try_acquire()}"
    start_response("200 OK", [("Content-Type", "text/plain"), ("Content-Length", str(len(body)))])
    return [body.encode()]
"""


# A worker ignores a signal that arrives before it has set its handlers, so log when it is ready.
CONFIGURATION = """
def post_worker_init(worker):
    worker.log.info("Worker ready")
"""


class Gunicorn:
    def __init__(self, folder: Path, url: str, name: str, worker: str) -> None:
        (folder / "app.py").write_text(APP)
        (folder / "gunicorn.conf.py").write_text(CONFIGURATION)
        self.process = subprocess.Popen(
            [
                *(sys.executable, "-m", "gunicorn", "--preload", "--workers", str(WORKERS)),
                *("--worker-class", worker, "--timeout", "0"),
                *("--bind", "127.0.0.1:0", "--worker-tmp-dir", str(folder), "app:app"),
            ],
            cwd=folder,
            env=os.environ | {"FENCELOCK_URL": url, "LOCK": name},
            stderr=subprocess.PIPE,
            text=True,
        )
        self.log = ""
        self.reader = threading.Thread(target=self._read)
        self.reader.start()

    def _read(self) -> None:
        assert self.process.stderr is not None
        with self.process.stderr as lines:
            for line in lines:
                self.log += line

    def wait_for(self, pattern: str, times: int) -> None:
        def seen() -> bool:
            assert self.process.poll() is None, self.log
            return len(re.findall(pattern, self.log)) >= times

        eventually(seen, f"{times} times {pattern}")

    @property
    def booted(self) -> list[int]:
        return [int(pid) for pid in re.findall(r"Booting worker with pid: (\d+)", self.log)]

    def get(self, path: str) -> list[str]:
        address = re.findall(r"Listening at: (\S+)", self.log)[0]
        with urllib.request.urlopen(address + path, timeout=HANG_LIMIT) as answer:
            return bytes(answer.read()).decode().split()

    def end(self) -> int:
        self.process.terminate()
        code = self.process.wait(HANG_LIMIT)
        self.reader.join(HANG_LIMIT)
        return code


@pytest.fixture(params=["sync", "gevent"])
def gunicorn(
    request: pytest.FixtureRequest, tmp_path: Path, url: str, name: str
) -> Iterator[Gunicorn]:
    gunicorn = Gunicorn(tmp_path, url, name, request.param)
    yield gunicorn
    gunicorn.process.kill()
    gunicorn.process.wait()
    gunicorn.reader.join(HANG_LIMIT)
    for pid in gunicorn.booted:
        # Workers notice their master's death only after a while.
        try:
            os.kill(pid, signal.SIGKILL)
        except ProcessLookupError:
            pass


def connections(raw: redis.Redis) -> set[str]:
    return {one["id"] for one in raw.client_list()}


@pytest.fixture
def before(client: fencelock.Client, raw: redis.Redis) -> set[str]:
    """The server's connections before gunicorn starts."""
    return connections(raw)


def test_preloaded_client_serves_master_and_workers(
    before: set[str], gunicorn: Gunicorn, client: fencelock.Client, raw: redis.Redis, name: str
) -> None:
    gunicorn.wait_for("Worker ready", WORKERS)
    started = time.monotonic()
    # The workers have had no request yet, so the new connections are the master's.
    masters = connections(raw) - before
    assert masters
    (holder,) = client.inspect(name).holders

    def check() -> None:
        answers = [gunicorn.get("/section") for _ in range(30)]
        assert str(gunicorn.process.pid) not in {pid for pid, _ in answers}
        assert len({fence for _, fence in answers}) == 30
        assert gunicorn.get("/held") == ["forked", "None"]
        seen = client.inspect(name)
        assert ([each.id for each in seen.holders], seen.waiters) == ([holder.id], 1)

    check()
    # SIGHUP replaces every worker, and keeps the preloaded application.
    gunicorn.process.send_signal(signal.SIGHUP)
    gunicorn.wait_for("Worker ready", 2 * WORKERS)
    gunicorn.wait_for("Worker exiting", WORKERS)
    check()
    os.kill(gunicorn.booted[-1], signal.SIGKILL)
    gunicorn.wait_for("Worker ready", 2 * WORKERS + 1)
    check()
    # Later, the lease is still held, and the master still has its original connections.
    eventually(lambda: time.monotonic() - started > 3, "three seconds")
    check()
    assert masters <= connections(raw)

    assert gunicorn.end() == 0, gunicorn.log
    assert "Traceback" not in gunicorn.log
    assert "Fatal" not in gunicorn.log
    assert not raw.exists(name)
    assert waiters(raw, name) == 0
