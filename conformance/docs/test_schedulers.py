"""Runs the examples of `every` under their real schedulers."""

import contextlib
import os
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import fencelock
import pytest
from pages import marked
from programs import NODE, PYTHON, Program, run, rust_program, write_files
from test_services import compiled_typescript

INTERVALS = ["schedule.py", "tasks.py", "timer.mts"]
CLAIMED = {f"every/{name}" for name in [*INTERVALS, "nightly.py", "by-hand.sh"]}
CELERY = "celery -A tasks worker --beat --concurrency 1 --without-mingle --without-gossip"


@contextlib.contextmanager
def command_for(name: str, folder: Path, period: int) -> Iterator[list[str]]:
    """Writes an example with this period in seconds, and yields the command of a host."""
    code = marked("every/")[name].replace("60", str(period))
    if name.endswith(".mts"):
        with compiled_typescript(name, code) as program:
            yield [NODE, str(program)]
    else:
        write_files(folder, {name: code})
        yield [
            sys.executable,
            *(["-m", *CELERY.split()] if name == "tasks.py" else ["-m", "schedule"]),
        ]


def fences(*hosts: Program) -> list[int]:
    logs = "".join(host.log.read_text() for host in hosts)
    return sorted(map(int, re.findall(r"cleaning up with fencing token (\d+)\n", logs)))


@pytest.fixture
def env(redis_url: str, tmp_path: Path) -> dict[str, str]:
    return {
        "FENCELOCK_URL": redis_url,
        "BROKER_URL": redis_url,
        "PYTHONPATH": str(tmp_path),
        "PYTHONUNBUFFERED": "1",
    }


@pytest.mark.parametrize("name", INTERVALS)
def test_a_daily_job_runs_at_the_start(name: str, env: dict[str, str], tmp_path: Path) -> None:
    with command_for(name, tmp_path, 86_400) as command, Program(command, tmp_path, **env) as host:
        host.wait_for(lambda: fences(host), "the first run")


def test_the_nightly_job_has_three_calls_and_one_run(env: dict[str, str], tmp_path: Path) -> None:
    one_night = """
from datetime import UTC, datetime, timedelta
[job] = scheduler.get_jobs()
now = datetime(2027, 1, 1, 17, tzinfo=UTC)
while (now := job.trigger.get_next_fire_time(None, now + timedelta(seconds=1))).day < 3:
    print(f"{now:%H:%M}", job.func())
"""
    code = marked("every/")["nightly.py"].replace("scheduler.start()", one_night)
    calls = run([*PYTHON, "-c", code], tmp_path, env).splitlines()[1:]
    assert calls == ["03:00 True", "04:00 False", "05:00 False"]


def test_a_run_by_hand_excludes_others_and_keeps_the_schedule(
    env: dict[str, str], tmp_path: Path
) -> None:
    script = "#!/bin/sh\necho by hand\nfencelock run backup --every 24h -- echo scheduled\n"
    write_files(tmp_path, {"backup.sh": script})
    (tmp_path / "backup.sh").chmod(0o755)
    env["PATH"] = f"{Path(rust_program('fencelock')).parent}:{os.environ['PATH']}"
    with fencelock.connect(env["FENCELOCK_URL"]) as locks:
        for is_due in (True, False):
            assert run(["sh", "-c", marked("every/")["by-hand.sh"]], tmp_path, env) == "by hand\n"
            assert locks.every("backup", 86_400, lambda: None) == is_due


@pytest.mark.parametrize("name", INTERVALS)
def test_the_job_runs_once_per_period_on_any_host(
    name: str, env: dict[str, str], tmp_path: Path
) -> None:
    with command_for(name, tmp_path, 1) as command, contextlib.ExitStack() as stack:
        hosts = []
        for number in range(3):
            (folder := tmp_path / str(number)).mkdir()
            hosts.append(stack.enter_context(Program(command, folder, **env)))
        hosts[0].wait_for(lambda: len(fences(*hosts)) >= 5, "five runs")
        # A fencing token is the server's time at the start of its run.
        starts = fences(*hosts)
        assert time.time() - starts[0] / 1e6 >= len(starts) - 1.5, "too many runs"
        # The host with the fewest runs takes over when the others die.
        survivor, *others = sorted(hosts, key=lambda host: len(fences(host)))
        for host in others:
            host.kill()
        before = len(fences(survivor))
        survivor.wait_for(lambda: len(fences(survivor)) > before, "a run on the last host")
