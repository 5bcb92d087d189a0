"""Runs steps in parallel, as their dependencies and the machine allow, and prints the results."""

from __future__ import annotations

import os
import shlex
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import verdict
from reports import Failure, Report
from steps import Pool, Process, Step
from verdict import BROKEN_PROMISE, MAX_REPEATS, Tally

_CORES = os.cpu_count() or 2
# Most tests wait far more than they compute, and checks often wait for cargo's lock.
_CAPACITY = {Pool.DOWNLOAD: 3, Pool.CARGO: 1, Pool.COMPUTE: _CORES + 2, Pool.TESTS: max(4, _CORES)}
_POLL_S = 0.1


class _StopError(Exception):
    """Ends the run before its remaining steps."""


@dataclass
class Run:
    """One test run."""

    logs: Path
    environment: Mapping[str, str]
    tally: Tally = field(default_factory=Tally)
    keep_going: bool = False
    """Whether the other steps go on after a failure. A broken promise always ends the run."""
    step_limit_s: float = 1800
    _running: list[Process] = field(default_factory=list)
    _succeeded: set[str] = field(default_factory=set)
    _to_repeat: list[tuple[Step, Failure]] = field(default_factory=list)

    def perform(self, steps: Sequence[Step]) -> None:
        """Runs the steps, earlier ones first, and adds their results to the tally."""
        waiting = list(steps)
        try:
            while self._start_ready(waiting):
                self._wait_for_one()
            self._repeat()
        except _StopError:
            waiting = [process.step for process in self._running] + waiting
        finally:
            # Installations come last, as they are waited for.
            for process in sorted(self._running, key=lambda one: one.step.pool is Pool.DOWNLOAD):
                process.stop()
        for step, failure in self._to_repeat:
            self.tally.failed += 1
            print(f"FAILED {step.name}: {failure.name} (not repeated, as the run has failed)")
        if unfinished := [step.name for step in waiting if step.framework]:
            print(f"not run to the end: {' '.join(unfinished)}")

    def _start_ready(self, waiting: list[Step]) -> bool:
        """Starts what can start, and returns whether anything runs."""
        for step in waiting[:]:
            used = sum(other.step.weight for other in self._running if other.step.pool is step.pool)
            has_room = used == 0 or used + step.weight <= _CAPACITY[step.pool]
            if has_room and self._succeeded.issuperset(step.needs):
                waiting.remove(step)
                log = self.logs / f"{step.name}.log"
                self._running.append(Process(step, log, self.environment))
        return bool(self._running)

    def _wait(self) -> tuple[Process, Report]:
        """Waits until a step has ended, and reads its results."""
        while True:
            for process in self._running:
                status = process.poll()
                if process.has_printed(BROKEN_PROMISE):
                    self._stop_at_broken_promise(process)
                # Builds and checks only get the processor time that the suites leave.
                limit_s = self.step_limit_s * (1 if process.step.pool is Pool.TESTS else 2)
                if status is None and process.seconds < limit_s:
                    continue
                process.stop()
                self._running.remove(process)
                if status is None:
                    hang = Failure(f"no end after {limit_s:g} s", process.output())
                    return process, Report(failures=[hang])
                is_ci = bool(self.environment.get("CI"))
                return process, verdict.read_report(process, status, is_ci=is_ci)
            time.sleep(_POLL_S)

    def _stop_at_broken_promise(self, process: Process) -> None:
        # The rest of the message may still be on its way.
        time.sleep(_POLL_S)
        output = process.output()
        line_start = output.rfind("\n", 0, output.index(BROKEN_PROMISE)) + 1
        self.tally.failed += 1
        self._show(process, Failure("a promise is broken", output[line_start:]))
        raise _StopError

    def _wait_for_one(self) -> None:
        process, report = self._wait()
        step = process.step
        self.tally.passed += report.passed
        self._show_summary(process, report)
        repeats = len(self.tally.repeated) + len(self._to_repeat) + len(report.failures)
        all_timing = all(verdict.may_repeat(step, failure) for failure in report.failures)
        for failure in report.failures:
            self._show(process, failure)
        if all_timing and repeats <= MAX_REPEATS:
            self._to_repeat += [(step, failure) for failure in report.failures]
            self._succeeded.add(step.name)
            return
        if all_timing:
            print(f"more than {MAX_REPEATS} tests have failed on timing, so none is repeated")
        self.tally.failed += len(report.failures)
        if not self.keep_going or any(BROKEN_PROMISE in f.message for f in report.failures):
            raise _StopError

    def _repeat(self) -> None:
        """Repeats each test that failed on timing: once, alone, and with the same seed."""
        while self._to_repeat and not self.tally.failed:
            step, failure = self._to_repeat.pop(0)
            self.tally.repeated.append(failure.name)
            print(f"repeating {step.name}: {failure.name}", flush=True)
            log = self.logs / f"{step.name}.repeat-{len(self.tally.repeated)}.log"
            selection = shlex.join(failure.selector or ())
            self._running.append(Process(step, log, self.environment, selection))
            process, report = self._wait()
            for again in report.failures:
                self._show(process, again)
            self.tally.failed += bool(report.failures)
            self.tally.passed += not report.failures

    def _show_summary(self, process: Process, report: Report) -> None:
        unexplained = verdict.unexplained_skips(report)
        counts = f"{report.passed} passed" if process.step.framework else ""
        if report.failures and counts:
            counts += f", {len(report.failures)} failed"
        if left := len(report.skipped) - len(unexplained):
            counts += f", {left} run elsewhere"
        result = "FAILED" if report.failures else "ok"
        line = f"{result:6} {process.step.name:26} {process.seconds:4.0f} s  {counts}"
        print(line.rstrip(), *(f"NOT RUN: {skip}" for skip in unexplained), sep="\n", flush=True)

    def _show(self, process: Process, failure: Failure) -> None:
        step = process.step
        rerun = f"scripts/test/run.sh --seed {self.environment['FENCELOCK_SEED']} {step.name}"
        if failure.selector:
            rerun += f" -- {shlex.join(failure.selector)}"
        print(f"\n---- {step.name}: {failure.name}\n{failure.details or failure.message}".rstrip())
        print(f"log: {process.log}\nto run it again: {rerun}\n", flush=True)
