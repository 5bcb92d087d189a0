"""The command exits before another client can get its lock, whichever process fails."""

import os
import resource
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from shell import HANG_LIMIT, PROGRAM, eventually, fencelock, holds, is_alive, pid_in, stop, tree

# These tests need /proc, /dev/full or tools of Linux.
pytestmark = pytest.mark.ci

Start = Callable[..., subprocess.Popen[str]]


@pytest.mark.parametrize("log", ["/dev/full", "a pipe that is closed", "a pipe that is full"])
def test_a_log_that_cannot_be_written_keeps_no_command_alive(workdir: Path, log: str) -> None:
    reader = None
    if log == "/dev/full":
        output = os.open(log, os.O_WRONLY)
    else:
        reader, output = os.pipe()
        if log == "a pipe that is closed":
            os.close(reader)
        else:
            os.set_blocking(output, False)
            with pytest.raises(BlockingIOError):
                while True:
                    os.write(output, b"x" * 4096)
            os.set_blocking(output, True)
    command = ["sh", "-c", "echo $$ >pid; exec sleep 600"]
    # With -v, the engine writes to the log, too.
    running = subprocess.Popen([PROGRAM, "run", "-v", "x", "--", *command], stderr=output)
    pid = pid_in(workdir / "pid")
    assert fencelock("release", "x", "--force").returncode == 0
    assert running.wait(HANG_LIMIT) == 76
    assert not is_alive(pid)
    os.close(output)


def test_a_child_in_its_own_process_group_is_ended_too(workdir: Path, start: Start) -> None:
    # `timeout` starts its own process group, as a shell with job control does.
    running = start(
        "run", "x", "--", "sh", "-c", "timeout 600 sh -c 'echo $$ >pid; exec sleep 600'; :"
    )
    pid = pid_in(workdir / "pid")
    assert fencelock("release", "x", "--force").returncode == 0
    assert running.wait(HANG_LIMIT) == 76
    assert not is_alive(pid)


def test_a_command_outlives_neither_the_program_nor_its_guard(workdir: Path, start: Start) -> None:
    for number, killed in enumerate(["the program", "the guard", "both"]):
        name = f"x{number}"
        running = start("run", name, "--", "sh", "-c", f"echo $$ >{name}; exec sleep 600")
        pid = pid_in(workdir / name)
        guard = tree(running.pid)[1]
        assert "fencelock" not in Path(f"/proc/{guard}/comm").read_text()
        assert b"fencelock" not in Path(f"/proc/{guard}/cmdline").read_bytes()
        stop(running.pid)  # So that it can't react to the guard's exit.
        if killed != "the program":
            os.kill(guard, signal.SIGKILL)
        if killed != "the guard":
            running.kill()
        else:
            running.send_signal(signal.SIGCONT)
        eventually(lambda pid=pid: not is_alive(pid), f"it ends with {killed}")  # type: ignore[misc]
        assert running.wait(HANG_LIMIT) == (137 if killed == "the guard" else -9)


def test_the_lock_outlives_the_program_as_long_as_the_command_does(
    workdir: Path, start: Start
) -> None:
    # No process is left to kill the command's child, so the store must keep the lock.
    running = start(
        "run", "x", "--ttl", "10m", "--", "sh", "-c", "sh -c 'echo $$ >pid; exec sleep 600'; :"
    )
    pid = pid_in(workdir / "pid")
    guard = tree(running.pid)[1]
    stop(running.pid)
    os.kill(guard, signal.SIGKILL)
    eventually(lambda: not is_alive(guard), "the guard is gone")
    running.kill()
    running.wait()
    assert fencelock("run", "x", "-n", "--", "true").returncode == 75
    os.kill(pid, signal.SIGKILL)
    # The lock is free as soon as the command has exited, long before its TTL.
    assert fencelock("run", "x", "--", "true").returncode == 0


NOBODY = 65534


@pytest.fixture
def common(monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """An unprivileged user's folder, with a setuid program `root` that stands in for `sudo`."""
    if os.geteuid() != 0:
        pytest.skip("only root can make a program that runs as root")
    folder = Path(tempfile.mkdtemp())
    shutil.copy("/usr/bin/setpriv", folder / "root")
    (folder / "root").chmod(0o4755)
    os.chown(folder, NOBODY, NOBODY)
    monkeypatch.chdir(folder)
    monkeypatch.setenv("FENCELOCK_URL", f"file:{folder}/locks")
    yield folder
    (folder / "end").touch()
    shutil.rmtree(folder)


WAITS = "echo $$ >pid; while [ ! -e end ]; do sleep 0.05; done"


AS_ROOT = ["./root", "--reuid=0", "sh", "-c", WAITS]
LEFT_BEHIND = f"./root --reuid=0 sh -c '{WAITS}' & while [ ! -e pid ]; do sleep 0.01; done"


@pytest.mark.parametrize("job", [AS_ROOT, ["sh", "-c", LEFT_BEHIND]], ids=["it", "its child"])
def test_the_lock_is_kept_while_another_users_process_runs(common: Path, job: list[str]) -> None:
    limits = ["--max-hold", "3s", "--grace", "0.1s"]
    command = [PROGRAM, "run", *limits, "x", "--", *job]
    running = subprocess.Popen(
        command, stderr=subprocess.PIPE, text=True, user=NOBODY, group=NOBODY, extra_groups=[]
    )
    assert running.stderr is not None
    assert "--max-hold" in running.stderr.readline()
    assert "sudo fencelock run" in running.stderr.readline()
    pid = pid_in(common / "pid")
    time.sleep(0.3)  # Long enough for the run to try SIGKILL.
    busy = subprocess.run([PROGRAM, "run", "-n", "x", "--", "true"], user=NOBODY, group=NOBODY)
    assert (busy.returncode, is_alive(pid)) == (75, True)
    (common / "end").touch()
    assert running.wait(HANG_LIMIT) == 76
    running.stderr.close()


def test_run_works_as_the_init_process_of_a_container(workdir: Path) -> None:
    container = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--mount-proc"]
    if subprocess.run([*container, "true"], stderr=subprocess.DEVNULL).returncode != 0:
        pytest.skip("this machine allows no containers")
    # Send SIGTERM to process 1, as `docker stop` does.
    job = "trap 'exit 7' TERM; kill -TERM 1; while true; do sleep 0.01; done"
    command = [*container, PROGRAM, "run", "x", "--", "sh", "-c", job]
    assert subprocess.run(command, timeout=HANG_LIMIT).returncode == 7


def test_a_lock_whose_release_failed_is_free_after_the_run(workdir: Path) -> None:
    waits = "until [ -e go ]; do sleep 0.01; done"
    # Simulate a full disk, so that the release can't be written.
    script = f"trap '' XFSZ; exec {PROGRAM} run x -- sh -c '{waits}'"
    run = subprocess.Popen(["sh", "-c", script])
    eventually(lambda: holds("x"), "it has the lock")
    resource.prlimit(run.pid, resource.RLIMIT_FSIZE, (0, 0))
    (workdir / "go").touch()
    run.wait(HANG_LIMIT)
    assert fencelock("run", "x", "-n", "--", "true").returncode == 0
