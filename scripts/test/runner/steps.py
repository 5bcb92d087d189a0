"""A step of a test run, and the process that performs it."""

from __future__ import annotations

import contextlib
import enum
import math
import os
import resource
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
    BUILD = enum.auto()
    COMPUTE = enum.auto()
    """Checks that only compute. They yield the processor to builds and tests."""
    TESTS = enum.auto()
    ALONE = enum.auto()
    """Long steps that need the whole machine, or that change what other steps use."""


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
    """The command's last arguments, which select tests. The command line can replace them."""
    silence_limit_s: float = math.inf
    """The time without output after which a test counts as hung."""


def _children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Process:
    """A step that has been started. Its output goes to a log file."""

    def __init__(self, step: Step, log: Path, environment: Mapping[str, str]) -> None:
        self.step, self.log, self.results = step, log, log.with_suffix(".results")
        shutil.rmtree(self.results, ignore_errors=True)
        self.results.mkdir(parents=True)
        script = f'results="$1"; set -euo pipefail; source scripts/common.sh; {step.command} '
        command = ["bash", "-c", script + step.selection, step.name, str(self.results)]
        if step.framework and step.pool in (Pool.CARGO, Pool.COMPUTE):
            # Suites wait for builds, but nothing waits for a check.
            command = ["nice", "-n", "5", *command]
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
        self._started = self._printed_at = time.monotonic()
        self._log_bytes = 0
        self.cpu_seconds = 0.0

    @property
    def seconds(self) -> float:
        """The time since the start."""
        return time.monotonic() - self._started

    def is_silent(self) -> bool:
        """Returns whether the step has printed nothing for longer than it may."""
        if (size := self.log.stat().st_size) != self._log_bytes:
            self._log_bytes, self._printed_at = size, time.monotonic()
        return time.monotonic() - self._printed_at > self.step.silence_limit_s

    def poll(self) -> int | None:
        """Returns the exit status, or None while the step runs."""
        # The system adds a child's processor time to ours when the poll reaps it.
        before = _children_cpu_seconds()
        status = self._child.poll()
        self.cpu_seconds += _children_cpu_seconds() - before
        return status

    def output(self) -> str:
        """Returns all output so far."""
        return self.log.read_text(errors="replace")

    def stop(self) -> None:
        """Ends the step, with the servers and other processes that it has started."""
        if self.step.pool is Pool.DOWNLOAD:
            self._let_finish()
            return
        for number in (signal.SIGTERM, signal.SIGKILL):
            # macOS refuses to signal a group that has only zombies left.
            with contextlib.suppress(ProcessLookupError, PermissionError):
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
        except subprocess.TimeoutExpired, KeyboardInterrupt:
            self._child.terminate()
