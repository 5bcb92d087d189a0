"""A step of a test run, and the process that performs it."""

from __future__ import annotations

import contextlib
import enum
import os
import shutil
import signal
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from reports import Framework

ROOT = Path(__file__).resolve().parents[3]
_INSTALL_LIMIT_S = 300


class Pool(enum.Enum):
    """The resource that limits a step. Each pool runs a limited number of steps at a time."""

    DOWNLOAD = enum.auto()
    CARGO = enum.auto()
    """Builds that hold cargo's lock."""
    COMPUTE = enum.auto()
    """Other builds, and checks without time limits. They yield the processor to tests."""
    TESTS = enum.auto()


@dataclass(frozen=True)
class Step:
    """A command that installs, builds or tests. A step with a framework is a suite."""

    name: str
    command: str
    """Bash that runs after scripts/common.sh. Result files belong into the folder `$results`."""
    pool: Pool
    needs: Sequence[str] = ()
    framework: Framework | None = None
    selection: str = ""
    """The command's last arguments, which select tests. A repeat replaces them."""
    weight: int = 1
    """How many places of its pool the step takes."""
    may_repeat: bool = True
    """False for a search for counterexamples, in which no failure is a matter of timing."""


class Process:
    """A step that has been started. Its output goes to a log file."""

    def __init__(
        self, step: Step, log: Path, environment: Mapping[str, str], selection: str | None = None
    ) -> None:
        self.step, self.log, self.results = step, log, log.with_suffix(".results")
        shutil.rmtree(self.results, ignore_errors=True)
        self.results.mkdir(parents=True)
        arguments = step.selection if selection is None else selection
        script = f'results="$1"; set -euo pipefail; source scripts/common.sh; {step.command} '
        command = ["bash", "-c", script + arguments, step.name, str(self.results)]
        if step.pool is not Pool.TESTS:
            # Suites wait for builds, but nothing waits for a check.
            command = ["nice", "-n", "19" if step.framework else "5", *command]
        with log.open("wb") as output:
            self._child = subprocess.Popen(
                command,
                cwd=ROOT,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                # Only the terminal's own process group can ask for sudo's password.
                process_group=None if step.pool is Pool.DOWNLOAD else 0,
            )
        self._started = time.monotonic()
        self._searched = 0

    @property
    def seconds(self) -> float:
        """The time since the start."""
        return time.monotonic() - self._started

    def poll(self) -> int | None:
        """Returns the exit status, or None while the step runs."""
        return self._child.poll()

    def output(self) -> str:
        """Returns all output so far."""
        return self.log.read_text(errors="replace")

    def has_printed(self, text: str) -> bool:
        """Searches the output that is new since the last call."""
        with self.log.open("rb") as log:
            log.seek(max(0, self._searched - len(text)))
            found = text.encode() in log.read()
            self._searched = log.tell()
        return found

    def stop(self) -> None:
        """Ends the step, with the servers and other processes that it has started."""
        if self.step.pool is Pool.DOWNLOAD:
            self._let_finish()
            return
        for number in (signal.SIGTERM, signal.SIGKILL):
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self._child.pid, number)
            # A second Ctrl-C only cuts the wait short.
            with contextlib.suppress(subprocess.TimeoutExpired, KeyboardInterrupt):
                self._child.wait(5)

    def _let_finish(self) -> None:
        """Waits for an installation, as an interrupted apt-get leaves packages half configured."""
        if self.poll() is None:
            print(f"waiting for {self.step.name} to finish", flush=True)
        try:
            self._child.wait(_INSTALL_LIMIT_S)
        except (subprocess.TimeoutExpired, KeyboardInterrupt):
            self._child.terminate()
