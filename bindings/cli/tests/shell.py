"""Helpers that the CLI's tests share."""

import fcntl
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
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

PROGRAM = os.environ.get("FENCELOCK_CLI", f"{Path(__file__).parents[3]}/target/debug/fencelock")
HAS_PROC = Path("/proc/self/stat").exists()

HANG_LIMIT = 60.0
"""The seconds after which an operation counts as hung. A command that must be ended sleeps 600."""

SHORT_WAIT = "3s"
"""A `--wait` that is meant to run out. It limits connecting, too, so it has to outlast a stall."""


def compile_c(name: str, folder: Path, *options: str) -> str:
    """Compiles one of the tests' C files into a folder, and returns the result's path."""
    source = Path(__file__).with_name(f"{name}.c")
    subprocess.run(["cc", *options, "-o", folder / name, source], check=True, timeout=HANG_LIMIT)
    return str(folder / name)


def listens(path: Path) -> bool:
    """Whether a Unix socket accepts connections. Its file exists a moment earlier."""
    with socket.socket(socket.AF_UNIX) as probe:
        return probe.connect_ex(str(path)) == 0


def eventually(condition: Callable[[], object], what: str) -> None:
    end = time.monotonic() + HANG_LIMIT
    while not condition():
        assert time.monotonic() < end, f"never: {what}"
        time.sleep(0.02)


def fencelock(*words: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([PROGRAM, *words], capture_output=True, text=True, timeout=HANG_LIMIT)


def doctor_errors(done: subprocess.CompletedProcess[str]) -> list[str]:
    """The errors that `doctor` has printed, except for what is unsafe about every test server.

    PostgreSQL runs without `fsync` for speed, and Debian's ZooKeeper is older than 3.9.4.
    """
    errors = [line for line in done.stdout.splitlines() if line.startswith("error ")]
    assert done.returncode == bool(errors), done.stdout + done.stderr
    return [line for line in errors if "fsync is off" not in line and "which is unsafe" not in line]


def holders(name: str) -> list[Any]:
    # `show` waits for a run that is creating the store, which syncs the disk several times.
    shown = fencelock("show", name, "--json", "--server-timeout", f"{HANG_LIMIT:.0f}s")
    return list(json.loads(shown.stdout)["holders"])


def holds(name: str) -> bool:
    return bool(holders(name))


def stays_taken(name: str) -> bool:
    """Whether a lock is still taken after its run has had time to release it by mistake."""
    time.sleep(0.3)
    return fencelock("run", name, "-n", "--", "true").returncode == 75


def ask_system(*command: str) -> str:
    """Returns the output of `ps` or `pgrep`, for a system without /proc, such as macOS."""
    return subprocess.run(
        command, capture_output=True, text=True, timeout=HANG_LIMIT
    ).stdout.strip()


def stat(pid: int) -> list[str]:
    """Returns the state and the parent of a process on Linux; both are empty if it is gone."""
    try:
        return Path(f"/proc/{pid}/stat").read_bytes().rsplit(b")", 1)[1].decode().split()[:2]
    except OSError:
        return ["", ""]


def children(pid: int) -> list[int]:
    if not HAS_PROC:
        return [int(child) for child in ask_system("pgrep", "-P", str(pid)).split()]
    pids = [int(path.name) for path in Path("/proc").glob("[0-9]*")]
    return [each for each in pids if stat(each)[1] == str(pid)]


def state(pid: int) -> str:
    """Returns the state as `ps` shows it, such as T for stopped; empty if the process is gone."""
    return stat(pid)[0] if HAS_PROC else ask_system("ps", "-o", "stat=", "-p", str(pid))[:1]


def is_alive(pid: int) -> bool:
    return state(pid) not in {"", "Z", "X"}


def is_stopped(pid: int) -> bool:
    """Whether all threads of a process have stopped. They may run briefly after the signal."""
    threads = (int(path.name) for path in Path(f"/proc/{pid}/task").glob("*"))
    return state(pid) == "T" and all(state(thread) == "T" for thread in threads)


def stop(pid: int) -> None:
    """Stops a process outside any transaction of the test's file store, and waits for that."""
    with ExitStack() as stack:
        if (index := Path("locks-shm")).exists():
            # A process that stopped with an exclusive lock on SQLite's index would block others.
            fcntl.lockf(stack.enter_context(index.open()), fcntl.LOCK_SH)
        os.kill(pid, signal.SIGSTOP)
        eventually(lambda: is_stopped(pid), "it has stopped")


def send(number: int, pids: Iterable[int]) -> None:
    """Sends a signal to each process, skipping any that has exited, such as a shell's `sleep`."""
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def tree(pid: int) -> list[int]:
    """Returns a process and its descendants, as systemd and CI runners find them."""
    return [pid, *(each for child in children(pid) for each in tree(child))]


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
            os.environ.update(PS1="$ ", HISTFILE="")
            os.execvp("bash", ["bash", "--norc", "--noprofile", "-i"])
        termios.tcsetwinsize(self.terminal, (24, 80))
        self.shown = ""
        # The output that preceded the text of the last `wait_for`.
        self.before = ""

    def type(self, text: str) -> None:
        os.write(self.terminal, text.encode())

    def wait_for(self, text: str) -> None:
        """Reads the output until it contains the text."""
        end = time.monotonic() + HANG_LIMIT
        while text not in self.shown:
            left = end - time.monotonic()
            ready = left > 0 and select.select([self.terminal], [], [], left)[0]
            assert ready, f"never: {text!r}; the terminal shows {self.shown!r}"
            self.shown += os.read(self.terminal, 4096).decode(errors="replace")
        self.before, self.shown = self.shown.split(text, 1)
