"""Helpers that the CLI's tests share."""

from __future__ import annotations

import json
import os
import pty
import select
import signal
import socket
import subprocess
import termios
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

PROGRAM = os.environ["FENCELOCK_CLI"]
LIMIT = 20.0

TIMING = "[timing]"
"""Marks a failure that means only that something took too long; the test runner may repeat it once.

Tests use it through helpers, because a traceback shows their source, too."""


def assert_within(took: float, limit: float, what: str) -> None:
    """Fails as a matter of timing unless `took` is less than `limit`, both in seconds."""
    assert took < limit, f"{TIMING} {what} took {took:.3f} s, and the limit is {limit} s"


def listens(path: Path) -> bool:
    """Whether a Unix socket accepts connections. Its file exists a moment earlier."""
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


def eventually(condition: Callable[[], object], what: str) -> None:
    end = time.monotonic() + LIMIT
    while not condition():
        assert time.monotonic() < end, f"{TIMING} never: {what}"
        time.sleep(0.01)


def fencelock(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([PROGRAM, *words], capture_output=True, text=True, timeout=LIMIT)


def holds(name: str) -> bool:
    return bool(json.loads(fencelock("show", name, "--json").stdout)["holders"])


def state(pid: int) -> str:
    """Returns the state as `ps` shows it, such as T for stopped; empty if the process is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0]
    except OSError:
        return ""


def is_alive(pid: int) -> bool:
    return state(pid) not in {"", "Z", "X"}


def stop(pid: int) -> None:
    """Stops a process, and waits for that, as its threads may run briefly after the signal."""
    os.kill(pid, signal.SIGSTOP)
    eventually(lambda: state(pid) == "T", "it has stopped")


def send(number: int, pids: Iterable[int]) -> None:
    """Sends a signal to each process, skipping any that has exited, such as a shell's `sleep`."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def tree(pid: int) -> list[int]:
    """Returns a process and its descendants, as systemd and CI runners find them."""
    found = subprocess.run(["pgrep", "-P", str(pid)], capture_output=True, text=True)
    return [pid, *(each for child in found.stdout.split() for each in tree(int(child)))]


def pid_in(file: Path) -> int:
    """Waits until a process has written its pid to the file, and returns the pid."""
    eventually(lambda: file.exists() and file.read_text().endswith("\n"), f"{file.name} is written")
    return int(file.read_text())


class Terminal:
    """A shell in a terminal."""

    def __init__(self) -> None:
        self.pid, self.terminal = pty.fork()
        if self.pid == 0:
            # A job in the background inherits SIGINT as ignored.
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            os.environ["PS1"] = "$ "
            os.execvp("bash", ["bash", "--norc", "--noprofile", "-i"])
        termios.tcsetwinsize(self.terminal, (24, 80))
        self.shown = ""
        # The output that preceded the text of the last `wait_for`.
        self.before = ""

    def type(self, text: str) -> None:
        os.write(self.terminal, text.encode())

    def wait_for(self, text: str) -> None:
        """Reads the output until it contains the text."""
        end = time.monotonic() + LIMIT
        while text not in self.shown:
            ready, _, _ = select.select([self.terminal], [], [], end - time.monotonic())
            assert ready, f"{TIMING} never: {text!r}; the terminal shows {self.shown!r}"
            self.shown += os.read(self.terminal, 4096).decode(errors="replace")
        self.before, self.shown = self.shown.split(text, 1)
