"""Ctrl-C, Ctrl-Break and a closing console."""

from __future__ import annotations

from pathlib import Path

import pytest
from shell import HANG_LIMIT, Terminal, eventually
from stage import (
    CTRL_BREAK,
    CTRL_C,
    CTRL_CLOSE,
    INTERRUPTED,
    PROGRAMS,
    Actor,
    Stage,
    await_waiter,
    show,
)

# A file: store would also free the lock of a run that does not release it.
pytestmark = pytest.mark.usefixtures("redis")


@pytest.fixture
def shell(stage: Stage, redis: None, terminal: Terminal) -> Actor:
    """An actor that has a console, and survives Ctrl-C."""
    terminal.type(f"exec wine {PROGRAMS}/actor.exe shell\n")
    shell = stage.meet("shell")
    shell.request("listen")
    return shell


def press_ctrl_c(terminal: Terminal, shell: Actor) -> None:
    terminal.type("\x03")
    assert shell.read() == f"heard {CTRL_C}"


def test_ctrl_c_ends_the_command(stage: Stage, shell: Actor, terminal: Terminal) -> None:
    shell.start("fencelock run job -- actor command")
    command = stage.meet("command")
    press_ctrl_c(terminal, shell)
    command.ends()
    shell.code()
    assert not show("job")["holders"]


def test_a_command_that_handles_ctrl_c_keeps_the_lock(
    stage: Stage, shell: Actor, terminal: Terminal
) -> None:
    shell.start("fencelock run job -- actor command")
    command = stage.meet("command")
    command.request("listen")
    press_ctrl_c(terminal, shell)
    assert command.read() == f"heard {CTRL_C}"
    assert show("job")["holders"]
    assert command.request("exit 4") == ""
    assert shell.code() == 4


@pytest.mark.parametrize("event", [CTRL_C, CTRL_BREAK, CTRL_CLOSE])
def test_a_waiter_leaves_the_queue(stage: Stage, event: int) -> None:
    stage.fencelock("run", "job", "--", "actor", "command")
    stage.meet("command")
    shell = stage.shell()
    run = shell.start("fencelock run job -- actor never")
    await_waiter("job")
    assert shell.number(f"deliver {event} {run}")
    assert shell.code() == INTERRUPTED
    assert not show("job")["queue"]


def test_a_closing_console_ends_the_family_and_releases_the_lock(stage: Stage) -> None:
    shell = stage.shell()
    run = shell.start("fencelock run job -- actor command")
    command, grandchild = stage.family()
    for pid in [command.pid, command.number("parent"), run]:
        assert shell.number(f"deliver {CTRL_CLOSE} {pid}")
    shell.code()
    assert grandchild.has_ended()
    assert not show("job")["holders"]


def breaks() -> int:
    """Wine delivers no Ctrl-Break, but logs each that is sent."""
    return Path("said").read_text().count("GenerateConsoleCtrlEvent (1,")


@pytest.fixture
def traced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WINEDEBUG", "-all,trace+console")


@pytest.mark.usefixtures("traced")
def test_the_command_gets_ctrl_break_and_its_grace_time(stage: Stage) -> None:
    limits = ["--max-hold", "4s", "--ttl", "30m", "--grace", "5m"]
    run = stage.fencelock("run", "job", *limits, "--", "actor", "it")
    command = stage.meet("it")
    eventually(breaks, "Ctrl-Break is sent")
    assert f"(1, {command.number('parent'):x})" in Path("said").read_text()
    assert show("job")["holders"]
    command.send("exit 0")
    assert run.wait(HANG_LIMIT) == 76


@pytest.mark.usefixtures("traced")
def test_ctrl_break_for_the_run_alone_is_passed_on(stage: Stage) -> None:
    shell = stage.shell()
    run = shell.start("fencelock run job -- actor command")
    command = stage.meet("command")
    assert shell.number(f"deliver {CTRL_BREAK} {run}")
    eventually(breaks, "Ctrl-Break is sent")
    # The guard receives its own Ctrl-Break, and must not send another.
    assert shell.number(f"deliver {CTRL_BREAK} {command.number('parent')}")
    assert show("job")["holders"]
    command.send("exit 4")
    assert (shell.code(), breaks()) == (4, 1)
