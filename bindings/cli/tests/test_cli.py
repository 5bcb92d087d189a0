"""The CLI as a shell uses it, on a `file:` store and in a terminal."""

import os
import random
import signal
import socket
import sqlite3
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from shell import (
    HANG_LIMIT,
    PROGRAM,
    SHORT_WAIT,
    Terminal,
    eventually,
    fencelock,
    holds,
    is_alive,
    pid_in,
    state,
    stays_taken,
    stop,
)

Start = Callable[..., subprocess.Popen[str]]


def test_the_command_finds_the_lock_and_its_exit_code_is_that_of_the_run(workdir: Path) -> None:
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
        (0, ["--help"]),
    ],
)
def test_exit_codes(code: int, words: list[str]) -> None:
    assert fencelock(*words).returncode == code


@pytest.mark.parametrize(
    ("option", "refused", "advice", "accepted"),
    [
        ("--ttl", ["49ms", "61m"], "50 ms to 1 h", ["50ms", "1h"]),
        ("--once-every", ["99ms", "733d"], "100ms to 732d", ["100ms", "732d"]),
        ("--server-timeout", ["0", "61m"], "'--server-timeout <TIME>'", ["1h"]),
    ],
)
def test_advice_names_a_range_that_is_accepted(
    option: str, refused: list[str], advice: str, accepted: list[str]
) -> None:
    for value in refused:
        done = fencelock("run", "x", option, value, "--", "true")
        assert (done.returncode, advice in done.stderr) == (64, True), done.stderr
    for value in accepted:
        done = fencelock("run", value, option, value, "--", "true")
        # A stall of this machine can end a short lease.
        assert done.returncode in (0, 76), done.stderr


@pytest.mark.parametrize("words", [["--timeout", "5"], ["--no-wait"], ["--ttl", "-1"]])
def test_an_unknown_option_of_run_gets_a_tip_that_can_be_followed(words: list[str]) -> None:
    done = fencelock("run", *words, "x", "--", "true")
    assert done.returncode == 64
    assert "--wait" in done.stderr
    assert "as a value" not in done.stderr


def test_the_help_names_the_range_of_the_ttl() -> None:
    assert "50ms to 1h" in " ".join(fencelock("run", "--help").stdout.split())


def test_a_timeout_in_the_url_is_refused_with_the_commands_options() -> None:
    done = fencelock("run", "x", "--url", f"{closed_url()}?timeout=1", "--", "true")
    assert "--wait and --server-timeout" in done.stderr


def test_a_loss_that_only_the_release_finds_names_no_call_of_the_library() -> None:
    # The file store tells no holder of a row that is deleted behind its back.
    connect = "import sqlite3; sqlite3.connect('locks', timeout=60)"
    delete = f"{connect}.executescript('DELETE FROM lock')"
    done = fencelock("run", "x", "--ttl", "5m", "--", sys.executable, "-c", delete)
    assert done.returncode == 76, done.stderr
    assert "released by force," in done.stderr
    assert "pass the fencing token" in done.stderr


def test_a_run_that_does_not_wait_reports_a_taken_lock(workdir: Path, start: Start) -> None:
    start("run", "x", "--label", "host-7", "--", "sleep", "600")
    eventually(lambda: holds("x"), "it has the lock")
    busy = fencelock("run", "x", "-n", "--", "true")
    assert (busy.returncode, busy.stderr) == (75, "")
    busy = fencelock("run", "x", "-w", SHORT_WAIT, "-E", "9", "--", "true")
    assert (busy.returncode, "another client holds the lock" in busy.stderr) == (9, True)
    assert fencelock("run", "x", "-n", "-s", "--", "true").returncode == 75
    listed = fencelock("ls", "x*").stdout.splitlines()
    assert listed[0].split() == ["NAME", "HOLDER", "FOR", "FENCE", "WAIT"]
    assert listed[1].split()[:2] == ["x", "host-7"]
    assert "host-7 has held the lock" in fencelock("show", "x").stdout
    assert fencelock("release", "x").returncode == 64  # There is no terminal to confirm on.


def test_the_command_is_ended_when_the_lock_is_lost(workdir: Path, start: Start) -> None:
    deaf = "trap '' TERM; touch begun; while true; do sleep 0.1; done"
    running = start("run", "x", "--grace", "0.5s", "--", "sh", "-c", deaf)
    eventually((workdir / "begun").exists, "the command runs")
    assert "has lost the lock" in fencelock("release", "x", "--force").stdout
    assert running.wait(HANG_LIMIT) == 76
    assert running.stderr is not None
    assert "released by force" in running.stderr.read()


def test_the_run_waits_for_background_processes(workdir: Path, start: Start) -> None:
    leaves = "(while [ ! -e end ]; do sleep 0.01; done) & touch begun"
    running = start("run", "x", "--", "sh", "-c", leaves)
    eventually((workdir / "begun").exists, "the command has ended")
    assert stays_taken("x")
    (workdir / "end").touch()
    assert running.wait(HANG_LIMIT) == 0


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM])
def test_a_run_that_is_killed_takes_the_command_with_it(
    workdir: Path, start: Start, how: signal.Signals
) -> None:
    running = start("run", "x", "--", "sh", "-c", "(echo $$ >pid); exec sleep 600")
    eventually(lambda: (workdir / "pid").exists() and (workdir / "pid").read_text(), "it runs")
    pid = int((workdir / "pid").read_text())
    running.send_signal(how)
    assert running.wait(HANG_LIMIT) == (-how if how == signal.SIGKILL else 128 + how)
    eventually(lambda: not is_alive(pid), "the command is gone")


@pytest.mark.ci
def test_a_run_that_is_killed_at_any_moment_leaves_no_command(workdir: Path, start: Start) -> None:
    seed = int(os.environ.get("FENCELOCK_SEED") or 1)
    print(f"FENCELOCK_SEED={seed}")
    dice = random.Random(seed)
    for number in range(60):
        running = start("run", f"x{number}", "--", "sleep", "600")
        time.sleep(dice.uniform(0.002, 0.016))
        running.kill()
        # A command that is left would keep the run's standard error open.
        running.communicate(timeout=HANG_LIMIT)


@pytest.mark.ci
def test_the_command_of_a_stalled_run_is_killed_before_the_lock_expires(
    workdir: Path, start: Start
) -> None:
    running = start("run", "x", "--ttl", "9s", "--", "sh", "-c", "(echo $$ >pid); exec sleep 600")
    eventually(lambda: (workdir / "pid").exists() and (workdir / "pid").read_text(), "it runs")
    pid = int((workdir / "pid").read_text())
    stop(running.pid)
    alive = f"case $(ps -o stat= -p {pid}) in [SR]*) echo alive;; esac"
    assert fencelock("run", "x", "sh", "-c", alive).stdout == ""
    running.send_signal(signal.SIGCONT)
    assert running.wait(HANG_LIMIT) == 76


def test_once_every_runs_the_job_once_in_each_period(workdir: Path) -> None:
    once = ["run", "report", "--once-every", "1h", "--", "sh", "-c"]
    assert fencelock(*once, "echo ran").stdout == "ran\n"
    again = [fencelock(*once, "echo ran") for _ in range(3)]
    assert [(run.returncode, run.stdout) for run in again] == [(0, "")] * 3
    # A new period begins after half the interval, regardless of the wall clock.
    short = ["run", "short", "--once-every", "1s", "--", "echo", "ran"]
    begun = time.monotonic()
    assert fencelock(*short).stdout == "ran\n"
    eventually(lambda: fencelock(*short).stdout, "it runs again")
    assert time.monotonic() - begun > 0.45


@pytest.mark.parametrize("others", [[], ["--done-on-success"]])
def test_once_every_retries_a_job_until_it_succeeds(others: list[str]) -> None:
    once = ["run", "report", "--once-every", "1h", *others, "--"]
    assert fencelock(*once, "./missing").returncode == 127
    scripts = ["exit 1", "exit 75", "kill -9 $$", "exit 0", "exit 1"]
    runs = [fencelock(*once, "sh", "-c", f"echo ran; {script}") for script in scripts]
    assert [run.returncode for run in runs] == [1, 75, 137, 0, 0]
    assert [run.stdout for run in runs] == ["ran\n"] * 4 + [""]


@pytest.mark.parametrize("others", [[], ["--shared"], ["--slots", "2"]])
def test_done_on_success_needs_once_every(others: list[str]) -> None:
    done = fencelock("run", "report", "--done-on-success", *others, "--", "echo", "ran")
    assert (done.returncode, done.stdout) == (64, "")
    assert (others or ["--once-every"])[0] in done.stderr.partition("Usage")[0]


def test_a_job_that_nearly_fills_its_period_runs_each_time(workdir: Path, start: Start) -> None:
    once = ["run", "report", "--once-every", "2s", "--", "sh", "-c"]
    # Two hosts queue behind a holder, so that both have come in the first period.
    holder = start("run", "report", "--", "sleep", "600")
    eventually(lambda: holds("report"), "the lock is taken")
    first = start(*once, "sleep 1.1; echo ran >>log")
    eventually(lambda: '"waiters":1' in fencelock("show", "report", "--json").stdout, "one waits")
    second = start(*once, "echo late >>log")
    eventually(lambda: '"waiters":2' in fencelock("show", "report", "--json").stdout, "two wait")
    holder.terminate()
    assert (first.wait(HANG_LIMIT), second.wait(HANG_LIMIT)) == (0, 0)
    assert fencelock(*once, "echo next >>log").returncode == 0
    assert (workdir / "log").read_text() == "ran\nnext\n"


def test_the_separator_before_the_command_is_optional(workdir: Path) -> None:
    assert fencelock("run", "x", "echo", "-n", "hello").stdout == "hello"


@pytest.mark.ci
def test_a_child_that_calls_setsid_is_not_waited_for(workdir: Path, start: Start) -> None:
    # The child is still in the group when the command ends, and then leaves it.
    leaves = "(sleep 0.2; exec setsid sleep 600) & echo $! >pid"
    running = start("run", "x", "--", "sh", "-c", leaves)
    child = pid_in(workdir / "pid")
    try:
        assert running.wait(HANG_LIMIT) == 0
    finally:
        os.kill(child, signal.SIGKILL)


@pytest.mark.ci
def test_an_ignored_signal_stays_ignored(workdir: Path, start: Start) -> None:
    before = signal.signal(signal.SIGHUP, signal.SIG_IGN)
    try:
        waits = "touch begun; kill -HUP $$; while [ ! -e end ]; do sleep 0.01; done"
        running = start("run", "x", "--", "sh", "-c", waits)
    finally:
        signal.signal(signal.SIGHUP, before)
    eventually((workdir / "begun").exists, "the command runs")
    running.send_signal(signal.SIGHUP)
    (workdir / "end").touch()
    assert running.wait(HANG_LIMIT) == 0


def test_max_hold_ends_the_command(workdir: Path) -> None:
    begun = time.monotonic()
    done = fencelock("run", "x", "--max-hold", "1s", "--", "sleep", "600")
    assert done.returncode == 76
    assert time.monotonic() - begun >= 1
    assert "--max-hold" in done.stderr


def test_ls_ignores_a_closed_pipe(workdir: Path) -> None:
    assert fencelock("run", "x", "--", "true").returncode == 0
    done = subprocess.run(
        f"{PROGRAM} ls | true", shell=True, capture_output=True, timeout=HANG_LIMIT
    )
    assert not done.stderr


def closed_url() -> str:
    """Returns the URL of a port that refuses connections. It stays bound, so no server takes it."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        url = f"redis://127.0.0.1:{bound.getsockname()[1]}"
        bound.detach()
        return url


def test_an_unreachable_server_fails_a_run_that_does_not_wait() -> None:
    assert fencelock("run", "x", "-n", "--url", closed_url(), "--", "true").returncode == 69


def test_an_unreachable_server_is_retried_for_the_wait_time(workdir: Path) -> None:
    begun = time.monotonic()
    done = fencelock("run", "x", "-w", "1s", "--url", closed_url(), "--", "true")
    assert (done.returncode, time.monotonic() - begun >= 1) == (69, True)


@pytest.mark.ci
def test_a_scheduled_run_gives_up_in_an_outage_and_a_standby_does_not(
    workdir: Path, start: Start
) -> None:
    url = ["--url", f"unix://{workdir}/redis.sock"]
    standby = start("run", "x", *url, "--", "true")
    # The later start makes sure that the standby's outage is the longer one.
    assert fencelock("run", "x", "-w", "2s", *url, "--", "true").returncode == 69
    scheduled = fencelock("run", "report", "--once-every", "1h", *url, "--", "true")
    assert (scheduled.returncode, "redis.sock" in scheduled.stderr) == (69, True)
    command = ["redis-server", "--port", "0", "--unixsocket", "redis.sock", "--save", ""]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as server:
        try:
            assert standby.wait(HANG_LIMIT) == 0
        finally:
            server.kill()
    assert standby.stderr is not None
    log = standby.stderr.read()
    assert (log.count("is unavailable"), log.count("is available again")) == (1, 1), log


def test_terminal_input_and_job_control_reach_the_command(
    workdir: Path, terminal: Terminal
) -> None:
    ask = 'echo $$ > pid; read -p "na""me? " name; echo "hello $name"; exec cat'
    terminal.type(f"{PROGRAM} run x -- bash -c '{ask}'\n")
    terminal.wait_for("name? ")
    terminal.type("Ann\n")
    terminal.wait_for("hello Ann")
    command = pid_in(workdir / "pid")
    group = os.tcgetpgrp(terminal.terminal)
    terminal.type("\x1a")
    terminal.wait_for("Stopped")
    terminal.wait_for("$ ")
    # The shell waits only for its own child. A command that still reads would take the next line.
    eventually(lambda: state(command) == "T", "the command has stopped")
    terminal.type("fg\n")
    # Input that is typed earlier would go to the shell.
    eventually(lambda: os.tcgetpgrp(terminal.terminal) == group, "it has the terminal again")
    terminal.type("again\n")
    terminal.wait_for("again")
    terminal.wait_for("again")
    # Let some time pass, to check that the command is not stopped again.
    assert stays_taken("x")
    terminal.type("still\n")
    terminal.wait_for("still")
    terminal.wait_for("still")
    terminal.type("\x03")
    terminal.wait_for("$ ")
    assert not holds("x")


def test_a_waiter_at_a_terminal_sees_the_holder(
    workdir: Path, terminal: Terminal, start: Start
) -> None:
    start("run", "x", "--label", "host-7", "--", "sleep", "600")
    eventually(lambda: holds("x"), "it has the lock")
    terminal.type(f"{PROGRAM} run x -- true; echo code=$?\n")
    terminal.wait_for("host-7 has held the lock for")
    terminal.type("\x03")
    terminal.wait_for("code=130")


def test_ls_watch_shows_a_new_holder(workdir: Path, terminal: Terminal, start: Start) -> None:
    terminal.type(f"{PROGRAM} ls --watch 'order-*'; echo code=$?\n")
    terminal.wait_for("quit")
    start("run", "order-1", "--label", "host-7", "--", "sleep", "600")
    terminal.wait_for("host-7")
    terminal.type("q")
    terminal.wait_for("code=0")


@pytest.mark.ci
def test_a_process_that_keeps_the_file_in_use_is_named_when_the_time_is_over(workdir: Path) -> None:
    assert fencelock("run", "x", "--", "true").returncode == 0
    with closing(sqlite3.connect(workdir / "locks", isolation_level=None)) as other:
        other.execute("BEGIN IMMEDIATE")
        # Connecting would take the whole server timeout, if `--wait` did not bound it.
        done = fencelock("run", "--wait", SHORT_WAIT, "--server-timeout", "10m", "x", "--", "true")
        assert done.returncode == 69
        assert f"process {os.getpid()} " in done.stderr


def test_a_run_within_runs_that_have_all_slots_ends_with_an_error() -> None:
    slots = ["run", "x", "--slots", "2", "--"]
    within = fencelock(*slots, PROGRAM, *slots, "echo", "has the second")
    assert (within.returncode, within.stdout) == (0, "has the second\n")
    within = fencelock(*slots, PROGRAM, *slots, PROGRAM, *slots, "true")
    assert (within.returncode, "wait for itself" in within.stderr) == (64, True)


def test_a_reader_does_not_wait_behind_a_writer_that_waits_for_it(
    workdir: Path, start: Start
) -> None:
    reads = ["run", "x", "-s", "--"]
    within = fencelock(*reads, PROGRAM, *reads, "echo", "reads")
    assert (within.returncode, within.stdout) == (0, "reads\n")
    script = f"until [ -e go ]; do sleep 0.01; done; exec {PROGRAM} {' '.join(reads)} true"
    reader = start(*reads, "sh", "-c", script)
    eventually(lambda: holds("x"), "it reads")
    start("run", "x", "--", "true")
    eventually(lambda: '"waiters":1' in fencelock("show", "x", "--json").stdout, "a writer waits")
    (workdir / "go").touch()
    assert reader.wait(HANG_LIMIT) == 64
