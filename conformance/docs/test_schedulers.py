"""Runs the examples of `every` under their real schedulers, on three hosts."""

from __future__ import annotations

import contextlib
import re
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from pages import marked
from programs import NODE, Program, write_files
from test_services import compiled_typescript

CLAIMED = {"every/schedule.py", "every/tasks.py", "every/timer.mts"}
CELERY = "celery -A tasks worker --beat --concurrency 1 --without-mingle --without-gossip"


@contextlib.contextmanager
def command_for(name: str, folder: Path) -> Iterator[list[str]]:
    """Writes an example with a period of one second, and yields the command of a host."""
    code = marked("every/")[name].replace("60_000", "1_000").replace("60", "1")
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
    return sorted(map(int, re.findall(r"cleaning up under fence (\d+)\n", logs)))


@pytest.mark.parametrize("name", sorted(name.removeprefix("every/") for name in CLAIMED))
def test_the_job_runs_once_per_period_on_any_host(
    name: str, redis_url: str, tmp_path: Path
) -> None:
    env = {
        "FENCELOCK_URL": redis_url,
        "BROKER_URL": redis_url,
        "PYTHONPATH": str(tmp_path),
        "PYTHONUNBUFFERED": "1",
    }
    with command_for(name, tmp_path) as command, contextlib.ExitStack() as stack:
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
