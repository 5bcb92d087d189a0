"""The command as a shell uses it, on a file of locks and in a terminal."""

from __future__ import annotations

import os
import random
import signal
import sqlite3
import subprocess
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from shell import LIMIT, PROGRAM, Terminal, assert_within, eventually, fencelock, holds, stop

Start = Callable[..., subprocess.Popen[str]]


def test_the_command_finds_the_lock_and_its_exit_code_is_that_of_the_run(place: Path) -> None:
    show = 'echo "$FENCELOCK_NAME $FENCELOCK_FENCE $FENCELOCK_SLOT"; exit 3'
    done = fencelock("run", "x", "--", "sh", "-c", show)
    name, fence, slot = done.stdout.split()
    assert (done.returncode, name, slot) == (3, "x", "0")
    assert int(fence) > 0
    assert not holds("x")


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (137, ["run", "x", "--", "sh", "-c", "kill -9 $$"]),
        (127, ["run", "x", "--", "no-such-program"]),
        (126, ["run", "x", "--", "/"]),
        (64, ["run", "x"]),
        (64, ["run", "x", "--nonblok", "--", "true"]),
        (64, ["run", "x", "--ttl", "soon", "--", "true"]),
        (64, ["run", "x", "--ttl", "9s", "--grace", "4s", "--", "true"]),
        (64, ["run", "x", "--url", "http://host", "--", "true"]),
        (69, ["run", "x", "-n", "--url", "redis://127.0.0.1:1", "--", "true"]),
        (0, ["--help"]),
    ],
)
def test_exit_codes(code: int, words: list[str]) -> None:
    assert fencelock(*words).returncode == code


def test_who_does_not_wait_is_told_that_the_lock_is_taken(place: Path, start: Start) -> None:
    start("run", "x", "--label", "host-7", "--", "sleep", "60")
    eventually(lambda: holds("x"), "it has the lock")
    busy = fencelock("run", "x", "-n", "--", "true")
    assert (busy.returncode, busy.stderr) == (75, "")
    busy = fencelock("run", "x", "-w", "0.1", "-E", "9", "--", "true")
    assert (busy.returncode, "another client holds the lock" in busy.stderr) == (9, True)
    assert fencelock("run", "x", "-n", "-s", "--", "true").returncode == 75
    listed = fencelock("ls", "x*").stdout.splitlines()
    assert listed[0].split() == ["NAME", "HOLDER", "FOR", "FENCE", "WAIT"]
    assert listed[1].split()[:2] == ["x", "host-7"]
    assert "host-7 has held the lock" in fencelock("show", "x").stdout
    assert fencelock("release", "x").returncode == 64  # Nobody can be asked.


def test_whoever_loses_the_lock_is_ended(place: Path, start: Start) -> None:
    deaf = "trap '' TERM; touch begun; while true; do sleep 0.1; done"
    running = start("run", "x", "--grace", "0.5s", "--", "sh", "-c", deaf)
    eventually((place / "begun").exists, "the command runs")
    assert "has lost the lock" in fencelock("release", "x", "--force").stdout
    assert running.wait(LIMIT) == 76
    assert running.stderr is not None
    assert "released by force" in running.stderr.read()


def test_what_the_command_has_started_is_waited_for(place: Path, start: Start) -> None:
    leaves = "(while [ ! -e end ]; do sleep 0.01; done) & touch begun"
    running = start("run", "x", "--", "sh", "-c", leaves)
    eventually((place / "begun").exists, "the command has ended")
    assert fencelock("run", "x", "-w", "0.3", "--", "true").returncode == 75
    (place / "end").touch()
    assert running.wait(LIMIT) == 0


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM])
def test_a_run_that_is_killed_takes_the_command_with_it(
    place: Path, start: Start, how: signal.Signals
) -> None:
    running = start("run", "x", "--", "sh", "-c", "(echo $$ >pid); exec sleep 60")
    eventually(lambda: (place / "pid").exists() and (place / "pid").read_text(), "it runs")
    pid = int((place / "pid").read_text())
    running.send_signal(how)
    assert running.wait(LIMIT) == (-how if how == signal.SIGKILL else 128 + how)
    eventually(lambda: not Path(f"/proc/{pid}").exists(), "the command is gone")


def test_a_run_that_is_killed_at_any_moment_leaves_no_command(place: Path, start: Start) -> None:
    seed = int(os.environ.get("FENCELOCK_SEED") or os.getpid())
    print(f"FENCELOCK_SEED={seed}")
    dice = random.Random(seed)
    for number in range(60):
        running = start("run", f"x{number}", "--", "sleep", "61.17")
        time.sleep(dice.uniform(0.002, 0.016))
        running.kill()
    eventually(
        lambda: (
            subprocess.run(["pgrep", "-xf", "sleep 61.17"], stdout=subprocess.DEVNULL).returncode
        ),
        "no command is left",
    )


def test_a_run_that_stands_still_loses_the_command_with_the_lock(place: Path, start: Start) -> None:
    running = start("run", "x", "--ttl", "2s", "--", "sh", "-c", "(echo $$ >pid); exec sleep 60")
    eventually(lambda: (place / "pid").exists() and (place / "pid").read_text(), "it runs")
    pid = int((place / "pid").read_text())
    stop(running.pid)
    alive = f"case $(ps -o stat= -p {pid}) in [SR]*) echo alive;; esac"
    assert fencelock("run", "x", "sh", "-c", alive).stdout == ""
    running.send_signal(signal.SIGCONT)
    assert running.wait(LIMIT) == 76


def test_one_host_runs_it_in_each_period(place: Path) -> None:
    once = ["run", "report", "--once-every", "1h", "--", "sh", "-c"]
    # One whose host dies is followed by another; one that fails has run.
    assert fencelock(*once, "kill -9 $$").returncode == 137
    assert fencelock(*once, "echo ran; exit 5").stdout == "ran\n"
    again = [fencelock(*once, "echo ran") for _ in range(3)]
    assert [(run.returncode, run.stdout) for run in again] == [(0, "")] * 3
    # Half of the period later it is another one, whatever the clock says.
    short = ["run", "short", "--once-every", "1s", "--", "echo", "ran"]
    assert [fencelock(*short).stdout for _ in range(2)] == ["ran\n", ""]
    eventually(lambda: fencelock(*short).stdout, "it runs again")


def test_a_job_that_nearly_fills_its_period_runs_each_time(place: Path, start: Start) -> None:
    once = ["run", "report", "--once-every", "2s", "--", "sh", "-c"]
    first = start(*once, "touch begun; sleep 1.1; echo ran >>log")
    eventually((place / "begun").exists, "the job runs")
    # This host is late, and the next one begins the next period.
    second = start(*once, "echo late >>log")
    eventually(lambda: '"waiters":1' in fencelock("show", "report", "--json").stdout, "it waits")
    assert (first.wait(LIMIT), second.wait(LIMIT)) == (0, 0)
    for what in ["next", "again"]:
        assert fencelock(*once, f"echo {what} >>log").returncode == 0
    assert (place / "log").read_text() == "ran\nnext\n"


def test_the_command_may_follow_without_a_sign(place: Path) -> None:
    assert fencelock("run", "x", "echo", "-n", "hello").stdout == "hello"


def test_who_leaves_the_group_is_not_waited_for(place: Path, start: Start) -> None:
    # The child is still in the group when the command ends, and then leaves it.
    leaves = "(sleep 0.2; exec setsid sleep 5) & touch begun"
    assert start("run", "x", "--", "sh", "-c", leaves).wait(4) == 0


def test_what_is_ignored_stays_so(place: Path, start: Start) -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        waits = "touch begun; while [ ! -e end ]; do sleep 0.01; done"
        running = start("run", "x", "--", "sh", "-c", waits)
    finally:
        signal.signal(signal.SIGHUP, before)
    eventually((place / "begun").exists, "the command runs")
    running.send_signal(signal.SIGHUP)
    (place / "end").touch()
    assert running.wait(LIMIT) == 0


def test_a_command_has_the_lock_for_so_long(place: Path) -> None:
    begun = time.monotonic()
    done = fencelock("run", "x", "--max-hold", "1s", "--", "sleep", "60")
    assert done.returncode == 76
    assert time.monotonic() - begun >= 1
    assert "--max-hold" in done.stderr


def test_who_reads_the_list_may_have_read_enough(place: Path) -> None:
    done = subprocess.run(f"{PROGRAM} ls | true", shell=True, capture_output=True, timeout=LIMIT)
    assert not done.stderr


def test_a_server_is_waited_for_as_the_lock_is(place: Path) -> None:
    begun = time.monotonic()
    done = fencelock("run", "x", "-w", "1s", "--url", "redis://127.0.0.1:1", "--", "true")
    assert (done.returncode, time.monotonic() - begun >= 1) == (69, True)


def test_a_terminal_works_as_without_it(place: Path, terminal: Terminal) -> None:
    ask = 'read -p "name? " name; echo "hello $name"; cat'
    terminal.type(f"{PROGRAM} run x -- bash -c '{ask}'\n")
    terminal.wait_for("name? ")
    terminal.type("Ann\n")
    terminal.wait_for("hello Ann")
    group = os.tcgetpgrp(terminal.terminal)
    terminal.type("\x1a")
    terminal.wait_for("Stopped")
    terminal.wait_for("$ ")
    terminal.type("fg\n")
    # What is typed before belongs to the shell.
    eventually(lambda: os.tcgetpgrp(terminal.terminal) == group, "it has the terminal again")
    terminal.type("again\n")
    terminal.wait_for("again")
    terminal.wait_for("again")
    # It is not stopped once more, somewhat later.
    assert fencelock("run", "x", "-w", "0.3", "--", "true").returncode == 75
    terminal.type("still\n")
    terminal.wait_for("still")
    terminal.wait_for("still")
    terminal.type("\x03")
    terminal.wait_for("$ ")
    assert not holds("x")


def test_who_waits_at_a_terminal_sees_for_whom(
    place: Path, terminal: Terminal, start: Start
) -> None:
    start("run", "x", "--label", "host-7", "--", "sleep", "60")
    eventually(lambda: holds("x"), "it has the lock")
    terminal.type(f"{PROGRAM} run x -- true; echo code=$?\n")
    terminal.wait_for("host-7 has held the lock for")
    terminal.type("\x03")
    terminal.wait_for("code=130")


def test_the_table_follows_what_happens(place: Path, terminal: Terminal, start: Start) -> None:
    terminal.type(f"{PROGRAM} ls --watch 'order-*'; echo code=$?\n")
    terminal.wait_for("quit")
    start("run", "order-1", "--label", "host-7", "--", "sleep", "60")
    terminal.wait_for("host-7")
    terminal.type("q")
    terminal.wait_for("code=0")


def test_a_process_that_keeps_the_file_in_use_is_named_when_the_time_is_over(place: Path) -> None:
    assert fencelock("run", "x", "--", "true").returncode == 0
    with closing(sqlite3.connect(place / "locks", isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        begun = time.monotonic()
        done = fencelock("run", "--wait", "1s", "x", "--", "true")
        assert done.returncode == 69
        assert f"process {os.getpid()} " in done.stderr
        # Connecting alone may take 5 s, if `--wait` does not bound it.
        assert_within(time.monotonic() - begun, 5, "the run")


def test_a_run_within_runs_that_have_all_slots_ends_with_an_error() -> None:
    slots = ["run", "x", "--slots", "2", "--"]
    within = fencelock(*slots, PROGRAM, *slots, "echo", "has the second")
    assert (within.returncode, within.stdout) == (0, "has the second\n")
    within = fencelock(*slots, PROGRAM, *slots, PROGRAM, *slots, "true")
    assert (within.returncode, "wait for itself" in within.stderr) == (64, True)


def test_a_reader_does_not_wait_behind_a_writer_that_waits_for_it(
    place: Path, start: Start
) -> None:
    reads = ["run", "x", "-s", "--"]
    within = fencelock(*reads, PROGRAM, *reads, "echo", "reads")
    assert (within.returncode, within.stdout) == (0, "reads\n")
    script = f"until [ -e go ]; do sleep 0.01; done; exec {PROGRAM} {' '.join(reads)} true"
    reader = start(*reads, "sh", "-c", script)
    eventually(lambda: holds("x"), "it reads")
    start("run", "x", "--", "true")
    eventually(lambda: '"waiters":1' in fencelock("show", "x", "--json").stdout, "a writer waits")
    (place / "go").touch()
    assert reader.wait(LIMIT) == 64
