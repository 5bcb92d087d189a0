"""`run` finds the command's orphans where it can't adopt them, as on macOS."""

import os
import shlex
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from shell import (
    HANG_LIMIT,
    PROGRAM,
    Terminal,
    children,
    compile_c,
    eventually,
    fencelock,
    is_alive,
    pid_in,
    stays_taken,
)

Run = Callable[[str], subprocess.Popen[bytes]]

# It survives SIGTERM, and runs until its file is deleted.
WORKER = """
trap 'echo TERM >>heard' TERM
echo $$ >pid
while [ -e worker ]; do sleep 0.05; done
"""
PID = Path("pid")
SCRIPTS = {
    "in the command's group": "sh worker; :",
    "in its own group": "set -m; sh worker & wait",
}


@pytest.fixture(scope="session")
def words(tmp_path_factory: pytest.TempPathFactory) -> list[str]:
    """The command line that runs a script under the lock `x`, without a subreaper."""
    words = [PROGRAM, "run", "x", "--ttl", "10m", "--grace", "0.2s", "--", "bash", "-c"]
    if sys.platform == "linux":
        words.insert(0, compile_c("without_subreaper", tmp_path_factory.mktemp("c")))
    return words


@pytest.fixture(autouse=True)
def worker(workdir: Path) -> None:
    (workdir / "worker").write_text(WORKER)


@pytest.fixture
def run(words: list[str]) -> Iterator[Run]:
    """Yields a function that starts a script without a terminal."""
    running: list[subprocess.Popen[bytes]] = []

    def begin(script: str) -> subprocess.Popen[bytes]:
        running.append(subprocess.Popen([*words, script], start_new_session=True))
        return running[-1]

    yield begin
    for process in running:
        process.kill()
        process.wait(HANG_LIMIT)


@pytest.mark.parametrize("where", SCRIPTS)
def test_a_worker_that_outlives_its_script_is_killed(run: Run, where: str) -> None:
    running = run(SCRIPTS[where])
    pid = pid_in(PID)
    assert fencelock("release", "x", "--force").returncode == 0
    assert running.wait(HANG_LIMIT) == 76
    assert not is_alive(pid)


def test_an_orphan_keeps_the_lock_and_gets_each_signal_once(run: Run) -> None:
    running = run("sh worker & exit 3")
    pid_in(PID)
    assert stays_taken("x")
    running.terminate()
    eventually(Path("heard").exists, "the worker gets the signal")
    assert stays_taken("x")
    Path("worker").unlink()
    assert running.wait(HANG_LIMIT) == 3
    assert Path("heard").read_text() == "TERM\n"


@pytest.mark.parametrize("killed", ["the program", "the guard"])
def test_an_orphan_outlives_neither_the_program_nor_its_guard(run: Run, killed: str) -> None:
    running = run("sh worker &")
    pid = pid_in(PID)
    assert stays_taken("x")
    # A forwarded signal shows that the guard has reported the command's start.
    running.terminate()
    eventually(Path("heard").exists, "the worker gets the signal")
    os.kill(children(running.pid)[0] if killed == "the guard" else running.pid, signal.SIGKILL)
    eventually(lambda: not is_alive(pid), "the worker is killed")
    running.wait(HANG_LIMIT)


def test_the_last_orphans_exit_is_noticed_among_frequent_events(run: Run) -> None:
    running = run("sh worker &")
    pid_in(PID)
    assert stays_taken("x")
    Path("worker").unlink()

    def has_exited() -> bool:
        # Like a renewal, each signal makes `run` send a message to its guard.
        running.terminate()
        return running.poll() is not None

    eventually(has_exited, "the run ends")


def test_a_daemon_is_not_waited_for(run: Run) -> None:
    detach = "import os; os.setsid(); os.execlp('sh', 'sh', 'worker')"
    running = run(shlex.join([sys.executable, "-c", detach]) + " &")
    pid = pid_in(PID)
    assert running.wait(HANG_LIMIT) == 0
    assert is_alive(pid)


def test_at_a_terminal_the_worker_is_killed_and_the_rest_of_the_job_is_not(
    words: list[str], terminal: Terminal
) -> None:
    # All these processes share one group.
    Path("job").write_text(f"""
        (while [ -e worker ]; do sleep 0.05; done & echo $! >other)
        {shlex.join([*words, "exec >log; sh worker; :"])} | cat
        echo "codes: ${{PIPESTATUS[*]}}"
    """)
    terminal.type("bash job\n")
    pid = pid_in(PID)
    assert fencelock("release", "x", "--force").returncode == 0
    terminal.wait_for("codes: 76 0")
    assert not is_alive(pid)
    assert is_alive(pid_in(Path("other")))
