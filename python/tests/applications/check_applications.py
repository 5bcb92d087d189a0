"""Real packages on the drop-in for redis-py.

scripts/test/python-applications.sh installs them and runs this file, which pytest does not find
by itself.
"""

import functools
import os
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
from dogpile.cache import make_region  # type: ignore[import-not-found]

import fencelock.redis
from conftest import HANG_LIMIT, eventually, waiters

LOCK = "redbeat::lock"


def while_running(condition: Callable[[], object], *beats: subprocess.Popen[bytes]) -> None:
    eventually(lambda: condition() or any(beat.poll() is not None for beat in beats))
    assert all(beat.poll() is None for beat in beats), "celery beat has ended"


def test_redbeat_ticks_200_times_and_hands_over(url: str, raw: Any, tmp_path: Path) -> None:
    def start() -> subprocess.Popen[bytes]:
        command = [sys.executable, "-m", "celery", "-A", "beat_app", "beat"]
        beat = subprocess.Popen(command, cwd=tmp_path, env=os.environ | {"REDIS_URL": url})
        stack.enter_context(beat)
        stack.callback(beat.kill)
        return beat

    def fences(beat: subprocess.Popen[bytes]) -> list[int]:
        return [int(fence) for fence in raw.lrange(f"ticks:{beat.pid}", 0, -1)]

    with ExitStack() as stack:
        leader = start()
        while_running(lambda: fences(leader), leader)
        standby = start()
        while_running(lambda: waiters(raw, LOCK), leader, standby)
        for ticks in (50, 100, 150, 200):
            while_running(lambda: len(fences(leader)) >= ticks, leader, standby)  # noqa: B023
        assert not fences(standby), "[broken promise] two schedulers tick"
        # RedBeat's own script sets the expiry, where redis-py's would add to it.
        assert 1400 < raw.ttl(LOCK) <= 1500
        assert raw.llen("celery") > 1
        leader.terminate()
        assert leader.wait(HANG_LIMIT) == 0
        while_running(lambda: fences(standby), standby)
        assert fences(standby)[0] > fences(leader)[-1], "[broken promise] the fencing token fell"


@pytest.mark.parametrize("timeout", [None, 60])
def test_dogpile_creates_a_value_once(timeout: int | None, url: str, raw: Any) -> None:
    def get(_number: int) -> object:
        # Each caller has a region of its own, as each process has, so only Redis excludes them.
        options = {"url": url, "distributed_lock": True, "lock_timeout": timeout}
        options["thread_local_lock"] = False
        region = make_region().configure("dogpile.cache.redis", arguments=options)
        client = region.backend.writer_client
        client.lock = functools.partial(client.lock, lock_class=fencelock.redis.Lock)
        with client:
            return region.get_or_create("report", create)

    def create() -> object:
        eventually(lambda: waiters(raw, "_lockreport") == 7)
        assert raw.ttl("_lockreport") in (range(1, 61) if timeout else [-1])
        return raw.incr("created")

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(get, range(8))) == [1] * 8
    assert not raw.exists("_lockreport")
    raw.delete("report", "created")
