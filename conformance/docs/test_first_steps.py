"""Follows the README, the tutorial and the page on troubleshooting, and compares what they print.

Also adds the Go module to a project in the way that the page on installing shows.
"""

import contextlib
import os
import re
import shlex
import shutil
import signal
from collections.abc import Callable, Iterator
from pathlib import Path

import fencelock
import pytest
from pages import ROOT, examples_of, marked
from programs import GO, HANG_LIMIT, PYTHON, Program, build, run, rust_program

TUTORIAL = marked("first-lock/")
CLAIMED = {
    *(f"first-lock/{name}" for name in ("invoice.py", "holds", "follows", "loses")),
    "troubleshooting/stuck",
    "install/go.sh",
}
LOCAL_REDIS = "redis://localhost:6379/0"


def without_numbers(output: str) -> list[list[str]]:
    """The words of each line, without the tokens and times that differ from run to run."""
    plain = re.sub(r"\d{16}|(?<=held_ms=)\d+|\b[\d.]+ (?:ms|s|min)\b", "N", output)
    return [line.split() for line in plain.splitlines()]


def replace_once(code: str, old: str, new: str) -> str:
    assert code.count(old) == 1, f"the example has changed: {old}"
    return code.replace(old, new)


class Terminal(Program):
    """The tutorial's program, with a pipe in place of the keyboard."""

    def __init__(self, label: str, folder: Path, url: str, ttl: int, timeout: int) -> None:
        code = replace_once(TUTORIAL["invoice.py"], LOCAL_REDIS, url)
        code = replace_once(code, "ttl=10", f"ttl={ttl}")
        code = replace_once(code, "timeout=60", f"timeout={timeout}")
        folder.mkdir()
        (folder / "invoice.py").write_text(code)
        self.keyboard = folder / "keyboard"
        os.mkfifo(self.keyboard)
        command = shlex.join([*PYTHON, "-u", "invoice.py", label])
        super().__init__(["sh", "-c", f"exec {command} <>keyboard"], folder)

    def wait_for_lock(self) -> None:
        self.wait_for_output("press Enter to release it\n")

    def press_enter(self) -> None:
        self.keyboard.write_text("\n")
        assert self.process.wait(HANG_LIMIT) == 0

    def lines(self) -> list[list[str]]:
        return without_numbers(self.log.read_text())


OpenTerminal = Callable[..., Terminal]


@pytest.fixture
def terminal(redis_url: str, tmp_path: Path) -> Iterator[OpenTerminal]:
    with contextlib.ExitStack() as programs:

        def start(label: str, ttl: int = 300, timeout: int = 300) -> Terminal:
            return programs.enter_context(
                Terminal(label, tmp_path / label, redis_url, ttl, timeout)
            )

        yield start


def queue_behind_ann(terminal: OpenTerminal, url: str) -> tuple[Terminal, Terminal]:
    ann = terminal("ann")
    ann.wait_for_lock()
    ben = terminal("ben")
    with fencelock.connect(url) as client:
        ben.wait_for(lambda: client.inspect("invoice-17").waiters == 1, "a place in the queue")
    return ann, ben


def test_second_terminal_follows_the_first(terminal: OpenTerminal, redis_url: str) -> None:
    ann, ben = queue_behind_ann(terminal, redis_url)
    assert ann.lines() == without_numbers(TUTORIAL["holds"])
    assert ben.log.read_text() == "waiting for the lock\n"
    ann.press_enter()
    assert ann.lines()[-1] == ["released"]
    ben.wait_for_lock()
    assert ben.lines() == without_numbers(TUTORIAL["follows"])


def test_waiter_gives_up_at_its_timeout(terminal: OpenTerminal) -> None:
    terminal("ann").wait_for_lock()
    ben = terminal("ben", timeout=0)
    assert ben.process.wait(HANG_LIMIT) == 0
    assert ben.log.read_text().endswith("gave up: the lock is still taken\n")


def test_frozen_holder_loses_the_lock(terminal: OpenTerminal) -> None:
    ben = terminal("ben", ttl=3)
    ben.wait_for_lock()
    ben.process.send_signal(signal.SIGSTOP)
    terminal("ann").wait_for_lock()
    ben.process.send_signal(signal.SIGCONT)
    ben.wait_for_output("lease lost")
    ben.press_enter()
    assert ben.lines()[3:] == without_numbers(TUTORIAL["loses"])


def test_command_shows_who_holds_a_stuck_lock(terminal: OpenTerminal, redis_url: str) -> None:
    _, ben = queue_behind_ann(terminal, redis_url)
    command, env = rust_program("fencelock"), {"FENCELOCK_URL": redis_url}
    session = marked()["troubleshooting/stuck"]
    steps = re.findall(r"^\$ fencelock (.*)\n([^$]*)", session, re.MULTILINE)
    assert steps
    for arguments, output in steps:
        printed = run([command, *arguments.split()], env=env)
        assert without_numbers(printed) == without_numbers(output)
    run([command, "release", "invoice-17", "--force"], env=env)
    ben.wait_for_lock()


def test_readme_script_reports_a_taken_lock(redis_url: str) -> None:
    (script,) = (one.code for one in examples_of("README.md") if "DistributedLock" in one.code)
    code = replace_once(script, f'"{LOCAL_REDIS}"', f'"{redis_url}", blocking_timeout=0')
    with fencelock.connect(redis_url) as client, client.lock("invoice-17", ttl=300):
        assert run([*PYTHON, "-c", code]) == "the lock was still taken after 12 s\n"


def test_go_project_uses_the_clone_without_a_download(redis_url: str, tmp_path: Path) -> None:
    shutil.copy(ROOT / "bindings/go/examples/lock/main.go", tmp_path)
    script = replace_once(marked()["install/go.sh"], "/path/to/fencelock", shlex.quote(str(ROOT)))
    env = {"GOPROXY": "off", "FENCELOCK_URL": redis_url}
    build([GO, "mod", "init", "example.com/shop"], tmp_path, env)
    build(["sh", "-ec", re.sub(r"^go ", f"{shlex.quote(GO)} ", script, flags=re.M)], tmp_path, env)
    assert "writing with fencing token" in build([GO, "run", "."], tmp_path, env)
