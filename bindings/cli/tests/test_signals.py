"""Signals, terminals and pipelines behave as they would without `fencelock run`."""

import os
import signal
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from shell import (
    HANG_LIMIT,
    PROGRAM,
    Terminal,
    eventually,
    holds,
    is_alive,
    pid_in,
    send,
    state,
    stays_taken,
    stop,
    tree,
)

Start = Callable[..., subprocess.Popen[str]]

# A script that logs each signal that it receives.
LISTENS = """
trap 'echo TERM >>heard' TERM
trap 'echo USR1 >>heard; exit 0' USR1
echo $$ >pid
while true; do sleep 0.01; done
"""


def terminate_all(run: int) -> None:
    """Signals all processes of a run. It is stopped meanwhile, so it sees no delay between them."""
    # Search first, as that can be slow, and a stopped run does not renew its lease.
    processes = tree(run)
    stop(run)
    send(signal.SIGTERM, processes)
    os.kill(run, signal.SIGCONT)


@pytest.mark.parametrize(
    "whom",
    [
        "all",
        "the program",
        "its child",
        pytest.param("the program and its group", marks=pytest.mark.ci),
    ],
)
def test_a_command_gets_each_signal_once(workdir: Path, start: Start, whom: str) -> None:
    # systemd signals all processes of a service, Docker only the first one.
    running = start("run", "x", "--", "sh", "-c", LISTENS)
    pid_in(workdir / "pid")
    if whom == "all":
        terminate_all(running.pid)
    else:
        os.kill(tree(running.pid)[1] if whom == "its child" else running.pid, signal.SIGTERM)
    if "group" in whom:
        os.killpg(running.pid, signal.SIGTERM)  # As `timeout` does.
    eventually((workdir / "heard").exists, "it hears of it")
    # Signals are forwarded in order, so a duplicate SIGTERM would arrive before this one.
    running.send_signal(signal.SIGUSR1)
    assert running.wait(HANG_LIMIT) == 0
    assert (workdir / "heard").read_text() == "TERM\nUSR1\n"


def test_a_run_dies_by_a_signal_that_all_its_processes_got(workdir: Path, start: Start) -> None:
    # systemd counts death by SIGTERM as a clean stop, and exit code 143 as a failure.
    running = start("run", "x", "--", "sh", "-c", "echo $$ >pid; exec sleep 600")
    pid_in(workdir / "pid")
    terminate_all(running.pid)
    assert running.wait(HANG_LIMIT) == -signal.SIGTERM
    assert not holds("x")


def test_a_stopped_command_stays_stopped_and_keeps_the_lock(workdir: Path, start: Start) -> None:
    os.mkfifo("end")
    running = start("run", "x", "--", "sh", "-c", "echo $$ >pid; read line <end")
    pid = pid_in(workdir / "pid")
    stop(pid)
    assert stays_taken("x")
    assert state(pid) == "T"
    os.kill(pid, signal.SIGCONT)
    (workdir / "end").write_text("\n")
    assert running.wait(HANG_LIMIT) == 0


def test_a_command_may_ask_at_the_terminal_while_it_reads_a_pipe(
    workdir: Path, terminal: Terminal
) -> None:
    # Prompt on /dev/tty, as ssh and sudo do.
    ask = """sh -c 'cat; printf "pass""word? " >/dev/tty; read p </dev/tty; echo "got:$p"'"""
    # With job control and, in a script, without.
    for number, run in enumerate([f"{PROGRAM} run x --", f"bash -c '{PROGRAM} run x -- \"$@\"' -"]):
        terminal.type(f"echo data{number} | {run} {ask} | cat\n")
        terminal.wait_for("password? ")
        terminal.type(f"secret{number}\n")
        terminal.wait_for(f"got:secret{number}")


def print_and_sleep(text: str) -> str:
    """Returns a command that Ctrl-C ends at any time after it has printed the text. A shell would
    miss a signal that arrives while it starts `sleep`."""
    program = f'import signal as s; s.signal(2, s.SIG_DFL); print("{text}", flush=True); s.pause()'
    return f"{sys.executable} -c '{program}'"


def test_the_rest_of_a_pipeline_may_ask_at_the_terminal(workdir: Path, terminal: Terminal) -> None:
    # The pager reads the terminal while the command still runs, as `less` does.
    pager = """sh -c 'read line; printf "mo""re? " >/dev/tty; read p </dev/tty; echo "$line:$p"'"""
    terminal.type(f"{PROGRAM} run x -- {print_and_sleep('page')} | {pager}\n")
    terminal.wait_for("more? ")
    terminal.type("yes\n")
    terminal.wait_for("page:yes")
    terminal.type("\x03")
    terminal.wait_for("$ ")
    assert not holds("x")


@pytest.mark.parametrize("waits", [False, True])
def test_ctrl_c_ends_the_script_that_the_command_is_part_of(
    workdir: Path, terminal: Terminal, start: Start, waits: bool
) -> None:
    if waits:
        start("run", "x", "--label", "host-7", "--", "sleep", "600")
        eventually(lambda: holds("x"), "it has the lock")
    (workdir / "deploy").write_text(
        f"{PROGRAM} run x -- {print_and_sleep('begun')}\necho next step\n"
    )
    terminal.type("bash deploy\n")
    terminal.wait_for("host-7 has held the lock" if waits else "begun")
    terminal.type("\x03")
    terminal.wait_for("$ ")
    assert "next step" not in terminal.before
    terminal.type("echo code=$?\n")
    terminal.wait_for("code=130")


@pytest.mark.ci
def test_a_daemon_that_is_started_at_a_terminal_is_not_waited_for(
    workdir: Path, terminal: Terminal
) -> None:
    daemon = "setsid sh -c 'echo $$ >pid; while [ ! -e end ]; do sleep 0.05; done'"
    terminal.type(f"{PROGRAM} run x -- {daemon}; echo co''de=$?\n")
    terminal.wait_for("code=0")
    pid = pid_in(workdir / "pid")
    assert not holds("x")
    assert is_alive(pid)
    (workdir / "end").touch()
    eventually(lambda: not is_alive(pid), "the daemon ends")
