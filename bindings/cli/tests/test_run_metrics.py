"""`fencelock run --metrics`."""

import fcntl
import os
import signal
import socket
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest
from metrics import lint, samples
from shell import HANG_LIMIT, PROGRAM, SHORT_WAIT, eventually, fencelock, holds

Start = Callable[..., subprocess.Popen[str]]
FILE = Path("job.prom")
RUN = ("run", "a", "--metrics", str(FILE))


def value(name: str, outcome: str = "") -> float | None:
    labels = 'fencelock_job="job"' + (f',fencelock_outcome="{outcome}"' if outcome else "")
    text = FILE.read_text() if FILE.exists() else ""
    return samples(text).get(f"fencelock_run_{name}{{{labels}}}")


def has_ended(outcome: str, code: int) -> None:
    assert (value("last_outcome", outcome), value("last_exit_code")) == (1, code)
    assert sum(it for name, it in samples(FILE.read_text()).items() if "last_outcome" in name) == 1
    assert (value("waiting"), value("running")) == (0, 0)
    assert not list(Path().glob(".*"))


@pytest.mark.ci
def test_a_success_is_readable_and_outlives_later_runs() -> None:
    begun = time.time()
    job = ["sh", "-c", "echo $FENCELOCK_FENCE; sleep 0.1"]
    fence = subprocess.check_output([PROGRAM, *RUN, "--", *job], umask=0o077, timeout=HANG_LIMIT)
    has_ended("success", 0)
    assert FILE.stat().st_mode & 0o777 == 0o644
    assert value("last_fence") == int(fence)
    assert 0.05 < (value("last_hold_seconds") or 0) < time.time() - begun
    success = value("last_success_timestamp_seconds")
    assert success and begun < success <= time.time()
    fencelock(*RUN, "--", "false")
    has_ended("failure", 1)
    assert value("last_success_timestamp_seconds") == success
    assert (value("last_timestamp_seconds") or 0) > success
    assert (value("outcomes_total", "success"), value("outcomes_total", "failure")) == (1, 1)
    lint(FILE.read_text())


@pytest.mark.parametrize(
    ("words", "outcome", "code"),
    [
        (["--", "sh", "-c", "exit 75"], "failure", 75),
        (["--", "no-such-command"], "failure", 127),
        (["--", "sh", "-c", "kill $$"], "signal", 143),
        (["--", "sh", "-c", f"{PROGRAM} release a --force; sleep 600"], "lost", 76),
        (["--max-hold", "50ms", "--", "sleep", "600"], "lost", 76),
        (["--grace", "1h", "--", "true"], "error", 64),
    ],
)
def test_each_outcome_is_recorded(words: list[str], outcome: str, code: int) -> None:
    assert fencelock(*RUN, *words).returncode == code
    has_ended(outcome, code)
    assert value("last_success_timestamp_seconds") is None


def test_an_unavailable_server_is_recorded() -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        fencelock(*RUN, "-n", "--url", f"redis://127.0.0.1:{closed.getsockname()[1]}", "--", "true")
    has_ended("unavailable", 69)


def test_a_job_that_was_done_elsewhere_is_no_success_here() -> None:
    fencelock("run", "a", "--once-every", "1h", "--", "true")
    fencelock(*RUN, "--once-every", "1h", "--", "true")
    has_ended("done", 0)
    assert value("last_success_timestamp_seconds") is None


@pytest.mark.ci
def test_skipped_runs_leave_the_running_one_visible(start: Start) -> None:
    first = start(*RUN, "--", "sh", "-c", "until [ -e end ]; do sleep 0.02; done")
    eventually(lambda: value("running") == 1, "it runs")
    since = value("running_since_timestamp_seconds")
    skipped = [start(*RUN, "-n", "-E", "0", "--", "true") for _ in range(12)]
    assert [run.wait(HANG_LIMIT) for run in skipped] == [0] * 12
    assert fencelock(*RUN, "-w", SHORT_WAIT, "--", "true").returncode == 75
    assert (value("outcomes_total", "busy"), value("last_outcome", "timeout")) == (12, 1)
    assert (value("last_wait_seconds") or 0) >= 3
    assert (value("running"), value("running_since_timestamp_seconds")) == (1, since)
    assert value("last_success_timestamp_seconds") is None
    lint(FILE.read_text())
    Path("end").touch()
    first.wait(HANG_LIMIT)
    has_ended("success", 0)


def test_runs_take_turns_at_the_file(start: Start) -> None:
    folder = os.open(".", os.O_RDONLY)
    fcntl.flock(folder, fcntl.LOCK_EX)
    run = start(*RUN, "--", "true")
    with pytest.raises(subprocess.TimeoutExpired):
        run.wait(0.3)
    assert not FILE.exists()
    os.close(folder)
    run.wait(HANG_LIMIT)
    has_ended("success", 0)


@pytest.mark.parametrize("phase", ["waiting", "running"])
def test_a_signal_to_the_process_group_is_recorded(start: Start, phase: str) -> None:
    if phase == "waiting":
        start("run", "a", "--", "sleep", "600")
        eventually(lambda: holds("a"), "the lock is held")
    run = start(*RUN, "--", "sh", "-c", "touch running; exec sleep 600")
    eventually(lambda: value(phase) == 1 and (phase == "waiting" or Path(phase).exists()), phase)
    assert value(f"{phase}_since_timestamp_seconds")
    os.killpg(run.pid, signal.SIGTERM)
    run.wait(HANG_LIMIT)
    has_ended("signal", 143)


def test_the_next_run_notices_a_killed_one(start: Start) -> None:
    run = start(*RUN, "--", "sleep", "600")
    eventually(lambda: value("running") == 1, "it runs")
    run.kill()
    run.wait(HANG_LIMIT)
    fencelock(*RUN, "--", "true")
    has_ended("success", 0)
    assert value("outcomes_total", "killed") == 1


def test_a_file_that_is_not_collected_or_is_another_locks_is_refused() -> None:
    done = fencelock("run", "a", "--metrics", "job.txt", "--", "touch", "ran")
    assert (done.returncode, "end in .prom" in done.stderr) == (64, True)
    fencelock(*RUN, "--", "true")
    text = FILE.read_text()
    done = fencelock("run", "ba", "--metrics", str(FILE), "--", "touch", "ran")
    assert (done.returncode, "another lock" in done.stderr) == (74, True)
    assert (FILE.read_text(), Path("ran").exists()) == (text, False)
    has_ended("success", 0)


@pytest.mark.parametrize(
    "path", ["missing/job.prom", "folder.prom", "new.prom/", "pipe.prom", "link.prom", "other.prom"]
)
def test_a_wrong_path_keeps_the_job_from_starting(path: str) -> None:
    os.mkfifo("pipe.prom")
    Path("folder.prom").mkdir()
    Path("link.prom").symlink_to("nowhere")
    Path("other.prom").write_text("other_metric 1\n")
    done = fencelock("run", "a", "--metrics", path, "--", "touch", "ran")
    assert (done.returncode, f"metrics to {path}" in done.stderr) == (74, True)
    assert sorted(each.stem for each in Path().iterdir()) == ["folder", "link", "other", "pipe"]
    assert Path("other.prom").read_text() == "other_metric 1\n"


def test_a_later_failure_leaves_the_result_alone() -> None:
    Path("folder").mkdir()
    done = fencelock("run", "a", "--metrics", "folder/job.prom", "--", "mv", "folder", "gone")
    assert (done.returncode, "can't write the metrics" in done.stderr) == (0, True)


@pytest.mark.ci
def test_odd_names_and_a_file_of_zeros_do_no_harm() -> None:
    file = Path('a"} 1\\\n,fencelock_outcome="busy.prom')
    file.write_bytes(bytes(100))
    for _ in range(2):
        assert fencelock("run", 'b"\n\\', "--metrics", str(file), "--", "true").returncode == 0
    lint(file.read_text())
    assert 'fencelock_outcome="success"} 2\n' in file.read_text()
