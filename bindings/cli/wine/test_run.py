"""`run` on Windows: the command's family, its exit code, and its arguments."""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
from shell import HANG_LIMIT, stop
from stage import BREAKAWAY, INTERRUPTED, Stage, await_waiter, fencelock, show

on_each_store = pytest.mark.usefixtures("each_store")
COMMAND = ("--", "actor", "command")


@on_each_store
def test_the_next_run_waits_for_the_last_grandchild(stage: Stage) -> None:
    first = stage.fencelock("run", "job", *COMMAND)
    command, grandchild = stage.family()
    fence = int(command.request("variable:FENCELOCK_FENCE"))
    assert grandchild.request("variable:FENCELOCK_NAME") == "job"
    assert grandchild.request("variable:FENCELOCK_SLOT") == "0"
    assert not command.start("actor runaway", BREAKAWAY)
    command.send("exit 3")
    command.ends()
    assert fencelock("run", "-n", "job", "--", "cmd", "/c", "exit").returncode == 75
    stage.fencelock("run", "job", "--", "actor", "next")
    await_waiter("job")
    grandchild.send("exit 0")
    assert first.wait(HANG_LIMIT) == 3
    assert int(stage.meet("next").request("variable:FENCELOCK_FENCE")) > fence


@on_each_store
def test_a_killed_run_takes_its_family_along(stage: Stage) -> None:
    shell = stage.shell()
    run = shell.start("fencelock run job --ttl 9s -- actor command")
    family = stage.family()
    guard = family[0].number("parent")
    stage.fencelock("run", "job", "--", "actor", "next")
    await_waiter("job")
    # Suspend the guard, so that only the job object can end the family.
    assert shell.number(f"suspend {guard}")
    assert shell.number(f"kill {run}")
    stage.meet("next")
    assert all(actor.has_ended() for actor in family)


def test_a_killed_guard_takes_the_family_along(stage: Stage) -> None:
    shell = stage.shell()
    shell.start("fencelock run job --once-every 1h -- actor command")
    family = stage.family()
    guard = family[0].number("parent")
    assert show("job")["holders"]
    assert shell.number(f"kill {guard}")
    assert shell.code() == INTERRUPTED
    assert all(actor.has_ended() for actor in family)
    assert not show("job")["holders"]
    assert not show("job:done")["holders"]


def guards() -> set[int]:
    """This test's guards, by their ids on Linux."""
    ours = f"ACTOR_PORT={os.environ['ACTOR_PORT']}\0".encode()
    found = set()
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            is_guard = b"guard-of-a-command" in (process / "cmdline").read_bytes()
            if is_guard and ours in (process / "environ").read_bytes():
                found.add(int(process.name))
    return found


def test_a_run_without_the_lock_lets_a_slow_guard_end_by_itself(stage: Stage) -> None:
    """Killing a guard at startup may leave a console host, which keeps the run's output open."""
    stage.fencelock("run", "job", *COMMAND)
    stage.meet("command")
    others = guards()
    run = stage.fencelock("run", "job", "--", "actor", "next")
    await_waiter("job")
    [guard] = guards() - others
    stop(guard)
    # Wine turns SIGINT into Ctrl-C.
    run.send_signal(signal.SIGINT)
    with pytest.raises(subprocess.TimeoutExpired):
        run.wait(2)
    os.kill(guard, signal.SIGCONT)
    run.wait(HANG_LIMIT)


@on_each_store
def test_the_family_of_a_stalled_run_is_killed_before_the_lock_expires(stage: Stage) -> None:
    run = stage.fencelock("run", "job", "--ttl", "9s", *COMMAND)
    family = stage.family()
    stage.fencelock("run", "job", "--", "actor", "next")
    await_waiter("job")
    stop(run.pid)
    stage.meet("next")
    assert all(actor.has_ended() for actor in family)
    os.kill(run.pid, signal.SIGCONT)
    assert run.wait(HANG_LIMIT) == 76


@on_each_store
def test_a_release_by_force_ends_the_family(stage: Stage) -> None:
    run = stage.fencelock("run", "job", "--ttl", "10m", "--grace", "200ms", *COMMAND)
    family = stage.family()
    assert fencelock("release", "job", "--force").returncode == 0
    assert run.wait(HANG_LIMIT) == 76
    assert all(actor.has_ended() for actor in family)
    assert "released by force" in Path("said").read_text()


def test_max_hold_ends_the_command(stage: Stage) -> None:
    run = stage.fencelock("run", "job", "--max-hold", "4s", "--grace", "200ms", *COMMAND)
    command = stage.meet("command")
    assert run.wait(HANG_LIMIT) == 76
    assert command.has_ended()
    assert "--max-hold" in Path("said").read_text()


@pytest.mark.parametrize("code", [0, 1, 256, 0xC0000005])
def test_the_exit_code_is_whole_and_only_0_is_done(stage: Stage, code: int) -> None:
    shell = stage.shell()
    shell.start("fencelock run job --once-every 1h -- actor command")
    stage.meet("command").send(f"exit {code}")
    assert shell.code() == code
    assert bool(show("job:done")["holders"]) == (code == 0)


def test_a_command_that_cannot_run_is_named() -> None:
    Path("notes.txt").write_text("no program")
    for name, code in [("nowhere", 127), ("notes.txt", 126)]:
        done = fencelock("run", "job", "--", name)
        assert (done.returncode, name in done.stderr) == (code, True)


@pytest.mark.parametrize("before", ["run job --", r'run  --label "a \" b\\" "the ""job"""'])
def test_arguments_arrive_as_they_were_written(stage: Stage, before: str) -> None:
    written = r'command "a b"  "" KEY="c d" e\"f "g\\" -- --ttl * %PATH% Größe ^&'
    stage.shell().start(f"fencelock {before} actor {written}")
    assert stage.meet("command").request("line").endswith(f'actor.exe" {written}')


def test_batch_files_are_found_here_and_on_the_path(monkeypatch: pytest.MonkeyPatch) -> None:
    tools = Path("my tools").absolute()
    tools.mkdir()
    monkeypatch.setenv("WINEPATH", f"Z:{tools}".replace("/", "\\"))
    (tools / "build").write_text("#!/bin/sh\n")
    (tools / "build.cmd").write_text("@echo %1,%2\r\n@exit 7\r\n")
    Path("here.bat").write_text("@exit 8\r\n")
    for name in ["build", "BUILD.CMD", "my tools/build"]:
        done = fencelock("run", "job", "--", name, "a b", "c&d")
        assert (done.returncode, done.stdout.strip()) == (7, '"a b","c&d"')
    assert fencelock("run", "job", "--", "here").returncode == 8
    monkeypatch.setenv("NoDefaultCurrentDirectoryInExePath", "1")
    assert fencelock("run", "job", "--", "here").returncode == 127


@on_each_store
def test_a_nested_run_is_refused_only_for_the_same_lock(stage: Stage) -> None:
    shell = stage.shell()
    run = shell.start("fencelock run outer -- fencelock run inner -- actor command")
    command = stage.meet("command")
    for name, code in [("outer", 64), ("inner", 64), ("third", 5)]:
        command.start(f"fencelock run {name} -- cmd /c exit 5")
        assert command.code() == code
    # Wine may leave a socket open if its process is killed just after a response.
    handle = shell.number(f"watch {command.pid}")
    assert shell.number(f"kill {run}")
    assert shell.number(f"await {handle}")
