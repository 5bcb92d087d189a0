"""Starts examples and their servers, and waits for them. Needs only the standard library."""

import contextlib
import os
import re
import shlex
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Self

from private_server import TARGET, private_server

# In seconds.
HANG_LIMIT = 60
# For compilers and installers.
BUILD_TIMEOUT_S = 900
# A warning, such as that of a lease which is never released, is a mistake in the example.
PYTHON = [sys.executable, "-W", "error"]
NODE = os.environ.get("FENCELOCK_NODE", "node")
JAVA = ["java", "-XX:TieredStopAtLevel=1"]
INSTALLED_GO = TARGET / "tools/go/bin/go"
GO = os.environ.get("GO", str(INSTALLED_GO) if INSTALLED_GO.exists() else "go")

Command = Sequence[str | Path]


class ExitError(AssertionError):
    """A program exited with a status other than 0."""


def rust_program(name: str) -> str:
    """The path of a program of the workspace."""
    program = TARGET / "debug" / name
    assert program.exists(), f"{program} is missing; run: python3 scripts/build/workspace.py all"
    return str(program)


def with_single_attempts(code: str) -> str:
    """Replaces an example's waits of less than a second by single attempts.

    On a busy machine, such a wait can end before the server has responded.
    """
    code = re.sub(r"(?<=timeout=)0\.\d+|(?<=timeout: )500\b", "0", code)
    # FastAPI's dependency has such a wait by default.
    return code.replace('locked("invoice-{number}")]', 'locked("invoice-{number}", timeout=0)]')


def server(*arguments: str) -> contextlib.AbstractContextManager[str]:
    """A private server's URL: Redis, or what the arguments of fencelock-testserver name."""
    rust_program("fencelock-testserver")
    return private_server("debug", *arguments)


def run(
    command: Command,
    folder: Path | None = None,
    env: dict[str, str] | None = None,
    timeout: float = HANG_LIMIT,
) -> str:
    """Runs a command to its end, and returns its output. `env` adds to the environment."""
    shown = shlex.join(map(str, command))
    try:
        done = subprocess.run(
            command,
            cwd=folder,
            env=os.environ | (env or {}),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=timeout,
        )
    except subprocess.TimeoutExpired as late:
        output = (late.output or b"").decode(errors="replace")
        raise AssertionError(f"{shown} took more than {timeout} s:\n{output}") from None
    if done.returncode:
        raise ExitError(f"{shown} exited with {done.returncode}:\n{done.stdout}")
    return done.stdout


def build(command: Command, folder: Path | None = None, env: dict[str, str] | None = None) -> str:
    return run(command, folder, env, BUILD_TIMEOUT_S)


def write_files(folder: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as free:
        port: int = free.getsockname()[1]
        return port


def is_listening(port: int) -> bool:
    with socket.socket() as attempt:
        return attempt.connect_ex(("127.0.0.1", port)) == 0


class Program:
    """A program that runs until it is stopped. Leaving its `with` block kills it."""

    def __init__(self, command: Command, folder: Path, **env: str) -> None:
        self.log = folder / "log"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(
                command,
                cwd=folder,
                env=os.environ | env,
                stdout=log,
                stderr=subprocess.STDOUT,
                # Its children are killed with it.
                start_new_session=True,
            )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()
        # pytest shows this if the test fails.
        print(self.log.read_text())

    def kill(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, signal.SIGKILL)
        self.process.wait()

    def wait_for(self, condition: Callable[[], object], what: str) -> None:
        deadline = time.monotonic() + HANG_LIMIT
        while not condition():
            assert self.process.poll() is None, f"the program exited before {what}"
            assert time.monotonic() < deadline, f"waited {HANG_LIMIT} s for {what}"
            time.sleep(0.05)

    def wait_for_output(self, text: str, times: int = 1) -> None:
        self.wait_for(lambda: self.log.read_text().count(text) >= times, f"the output {text!r}")

    def wait_for_port(self, port: int) -> None:
        self.wait_for(lambda: is_listening(port), "the service's port")

    def stop(self) -> None:
        self.process.send_signal(signal.SIGTERM)
        try:
            status = self.process.wait(HANG_LIMIT)
        except subprocess.TimeoutExpired:
            raise AssertionError(f"still running {HANG_LIMIT} s after SIGTERM") from None
        # uvicorn raises the signal again once it has shut down.
        assert status in (0, -signal.SIGTERM), f"SIGTERM ended the program with {status}"


def interrupt_worker(command: Command, folder: Path, url: str) -> None:
    """Sends SIGTERM to a worker of docs/guides/stopping.md, which must finish its piece of work."""
    with Program(command, folder, FENCELOCK_URL=url) as worker:
        worker.wait_for_output("begun with fencing token", times=2)
        # Some supervisors send the signal twice.
        worker.process.send_signal(signal.SIGTERM)
        worker.stop()
    assert worker.log.read_text().splitlines()[-2:] == ["finished", "told to stop"]
