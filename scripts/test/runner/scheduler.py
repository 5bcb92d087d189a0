"""Runs steps in parallel, as their dependencies and the machine allow, and prints the results."""

from __future__ import annotations

import contextlib
import os
import shlex
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import verdict
from delays import Delays
from progress import Progress
from reports import Failure, Report
from steps import Pool, Process, Step

_CORES = os.cpu_count() or 2
_CAPACITY = {
    Pool.DOWNLOAD: 3,
    Pool.CARGO: 1,
    Pool.BUILD: _CORES + 1,
    Pool.COMPUTE: _CORES,
    # Each suite runs several tests at once. More suites would starve clients past their timeouts.
    Pool.TESTS: max(2, _CORES),
    Pool.ALONE: 1,
}
_POLL_S = 0.1
_SHOWN_LINES = 60


@dataclass
class Run:
    """One test run. A failure stops only the steps that need the failed one."""

    logs: Path
    environment: Mapping[str, str]
    progress: Progress | None = None
    repeat: int = 1
    """How often the suites run. Each run has a folder of logs, if there are several."""
    delays: Delays | None = None
    step_limit_s: float = 1800
    """The time after which a suite counts as hung. Other steps get a multiple."""
    passed: int = 0
    failures: list[tuple[Process, Failure]] = field(default_factory=list)
    _waiting: list[Step] = field(default_factory=list)
    _running: list[Process] = field(default_factory=list)
    _succeeded: set[str] = field(default_factory=set)

    def perform(self, steps: Sequence[Step]) -> None:
        """Runs the steps, earlier ones first, and then prints all failures."""
        injecting = self.delays.injected(steps) if self.delays else contextlib.nullcontext(steps)
        with injecting as prepared:
            try:
                self._perform_runs(prepared)
            finally:
                # Installations come last, as they are waited for.
                self._running.sort(key=lambda one: one.step.pool is Pool.DOWNLOAD)
                for process in self._running:
                    process.stop()
                self._show_failures()

    def _perform_runs(self, steps: Sequence[Step]) -> None:
        for number in range(1, self.repeat + 1):
            logs = self.logs
            if self.repeat > 1:
                print(f"== run {number} of {self.repeat}", flush=True)
                logs /= f"run-{number}"
            self._waiting = [step for step in steps if step.framework or number == 1]
            self._succeeded -= {step.name for step in self._waiting}
            while self._start_ready(logs):
                self._record(*self._wait())
            if self._waiting:
                # What these steps need has failed.
                return

    def _has_room(self, step: Step) -> bool:
        pools = [process.step.pool for process in self._running]
        if pools and Pool.ALONE in (step.pool, *pools):
            return False
        return pools.count(step.pool) < _CAPACITY[step.pool]

    def _start_ready(self, logs: Path) -> bool:
        """Starts what can start, and returns whether anything runs."""
        # Steps that run alone come last, as they may change what the others use.
        for step in sorted(self._waiting, key=lambda one: one.pool is Pool.ALONE):
            if self._has_room(step) and self._succeeded.issuperset(step.needs):
                self._waiting.remove(step)
                if step.pool in (Pool.CARGO, Pool.ALONE):
                    print(f"{'start':6} {step.name}", flush=True)
                log = logs / f"{step.name}.log"
                self._running.append(Process(step, log, self.environment))
        return bool(self._running)

    def _wait(self) -> tuple[Process, Report]:
        """Waits until a step has ended, and reads its results."""
        while True:
            for process in self._running:
                status = process.poll()
                # Builds and checks only get the processor time that the suites leave.
                factor = {Pool.TESTS: 1, Pool.ALONE: 8}.get(process.step.pool, 2)
                limit_s = self.step_limit_s * factor
                if status is None and process.seconds < limit_s and not process.is_silent():
                    continue
                process.stop()
                self._running.remove(process)
                if status is None:
                    waited_s = min(limit_s, round(process.seconds))
                    hang = Failure(f"no end after {waited_s:g} s", process.output())
                    return process, Report(failures=[hang])
                is_ci = bool(self.environment.get("CI"))
                return process, verdict.read_report(process, status, is_ci=is_ci)
            time.sleep(_POLL_S)

    def _record(self, process: Process, report: Report) -> None:
        step, unexplained = process.step, verdict.unexplained_skips(report)
        self.passed += report.passed
        self.failures += [(process, failure) for failure in report.failures]
        if not report.failures:
            self._succeeded.add(step.name)
            if self.progress and step.framework and not unexplained:
                self.progress.record(step.name, report.passed)

        counts = f"{report.passed} passed" if step.framework else ""
        if report.failures and counts:
            counts += f", {len(report.failures)} failed"
        if left := len(report.skipped) - len(unexplained):
            counts += f", {left} run elsewhere"
        result = "FAILED" if report.failures else "ok"
        times = f"{process.seconds:4.0f} s {process.cpu_seconds:4.0f} s of CPU"
        line = f"{result:6} {step.name:28} {times}  {counts}"
        print(line.rstrip(), *(f"NOT RUN: {skip}" for skip in unexplained), sep="\n", flush=True)

    def _show_failures(self) -> None:
        """Prints each failure, and then their names. `.ci/run` looks for the heading."""
        if not self.failures:
            return
        print("\n== failures")
        options = f"--seed {self.environment['FENCELOCK_SEED']}"
        if self.delays:
            options += f" --delays {self.delays.one_in}:{self.delays.longest_ms}"
        if self.repeat > 1:
            options += f" --repeat {self.repeat}"
        for process, failure in self.failures:
            name = process.step.name
            rerun = f"scripts/test/run.sh {options} {name}"
            if failure.selector:
                rerun += f" -- {shlex.join(failure.selector)}"
            lines = (failure.details or failure.message).rstrip().splitlines()
            if len(lines) > 2 * _SHOWN_LINES:
                lines[_SHOWN_LINES:-_SHOWN_LINES] = ["[the log has the lines in between]"]
            print(f"---- {name}: {failure.name}", *lines, sep="\n")
            print(f"log: {process.log}\nto run it again: {rerun}\n")
        for process, failure in self.failures:
            print(f"FAILED {process.step.name}: {failure.name}")
        if blocked := [step.name for step in self._waiting if step.framework]:
            print(f"not run: {' '.join(blocked)}")
