"""`fencelock run --every`, and what an operator sees of a periodic job."""

import json
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from shell import HANG_LIMIT, eventually, fencelock, holds

Start = Callable[..., subprocess.Popen[str]]
EVERY = ["run", "report", "--every", "1h"]


def test_a_job_is_retried_until_it_succeeds_and_then_skipped() -> None:
    scripts = ["exit 1", "kill -9 $$", "exit 0", "exit 1"]
    runs = [fencelock(*EVERY, "--", "sh", "-c", f"echo ran; {script}") for script in scripts]
    assert [run.returncode for run in runs] == [1, 137, 0, 0]
    assert [run.stdout for run in runs] == ["ran\n"] * 3 + [""]
    assert runs[-1].stderr == "", "cron would send a mail"
    assert fencelock(*EVERY, "-E", "9", "--", "true").returncode == 9


def test_a_running_job_is_skipped_at_once(start: Start) -> None:
    first = start(*EVERY, "--", "sleep", "600")
    eventually(lambda: holds("report"), "the job runs")
    second = fencelock(*EVERY, "--", "echo", "ran")
    assert (second.returncode, second.stdout, second.stderr) == (0, "", "")
    first.terminate()
    first.wait(HANG_LIMIT)
    assert fencelock(*EVERY, "--", "echo", "ran").stdout == "ran\n"


def test_an_outage_is_not_a_skip(workdir: Path) -> None:
    done = fencelock(*EVERY, "--url", f"unix://{workdir}/redis.sock", "--", "echo", "ran")
    assert (done.returncode, done.stdout) == (69, "")


def test_once_every_excludes_every_but_ignores_its_record(start: Start) -> None:
    assert fencelock(*EVERY, "--", "true").returncode == 0
    start("run", "report", "--once-every", "1h", "--", "sleep", "600")
    eventually(lambda: holds("report"), "the job runs")
    assert fencelock("run", "report", "--every", "1s", "--", "echo", "ran").stdout == ""


@pytest.mark.parametrize("others", [["--once-every", "1h"], ["--shared"], ["--wait", "5"]])
def test_options_that_contradict_every_are_refused(others: list[str]) -> None:
    done = fencelock(*EVERY, *others, "--", "echo", "ran")
    assert (done.returncode, done.stdout, others[0] in done.stderr) == (64, "", True)


def test_show_has_the_last_success_and_its_host() -> None:
    assert "last_success" not in json.loads(fencelock("show", "report", "--json").stdout)
    before = time.time()
    assert fencelock(*EVERY, "--label", "web 1\x1b", "--", "true").returncode == 0
    after = time.time()
    free, success = fencelock("show", "report").stdout.splitlines()
    assert free == "nobody holds the lock"
    assert success.startswith("the job last succeeded on web 1\\") and "every 1 h" in success
    last = json.loads(fencelock("show", "report", "--json").stdout)["last_success"]
    assert (last["label"], last["period"]) == ("web 1\x1b", 3600)
    assert before - 0.01 <= last["time"] <= after + 0.01
    assert fencelock("ls", "--json").stdout == ""
    forgotten = fencelock("release", "report:every:done", "--force").stdout
    assert forgotten.startswith("forgot the job's last run, on web 1")
    assert fencelock(*EVERY, "--", "echo", "ran").stdout == "ran\n"
