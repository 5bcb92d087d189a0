"""The rules that turn results into a verdict: what fails a run, and what may be repeated."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

from reports import CARGO, Failure, Report
from steps import Process, Step

BROKEN_PROMISE = "[broken promise]"
"""Tests print this for two holders, a falling fencing token, a lost update or a failed model."""
TIMING = "[timing]"
"""A failure has this in its message if something merely took longer than the test allows."""
MAX_REPEATS = 3

# Python raises this one by itself when a test's child process exceeds its time limit.
_TIMED_OUT = "subprocess.TimeoutExpired"
_CRASH = re.compile(
    r"SIG(SEGV|ABRT|BUS|ILL)\b|Segmentation fault|Fatal Python error|crashed while running"
    r"|forked VM terminated|\"Output\":\"(panic|fatal error): |\[BUG\]"
)
# The second reason belongs to a function that other tests run in a child process.
_RUNS_ELSEWHERE = re.compile(r"make test-all|the others run it")


@dataclass
class Tally:
    """The totals of a run."""

    passed: int = 0
    failed: int = 0
    repeated: list[str] = field(default_factory=list)

    def last_line(self) -> str:
        """Returns the line that ends the run's output."""
        line = f"{self.passed} passed, {self.failed} failed"
        if self.repeated:
            line += f" (repeated after a timing failure: {'; '.join(self.repeated)})"
        return line


def read_report(process: Process, status: int, *, is_ci: bool) -> Report:
    """Returns the results of a step that has ended, with all that fails it besides its tests."""
    step, output = process.step, process.output()
    framework = step.framework
    report = framework.read(output, process.results) if framework else Report()
    report.skipped += re.findall(r"NOT RUN: (.*)", output)
    texts = output + "".join(failure.details for failure in report.failures)
    # Only a test in Rust fails by panicking. Elsewhere a panic is a crash of the engine.
    has_crashed = _CRASH.search(texts) or (framework is not CARGO and "panicked at" in texts)

    def fail(reason: str, text: str = "") -> None:
        report.failures.append(Failure(reason, text))

    if status != 0 and not (framework and report.failures and status == framework.failure_status):
        fail(f"exit status {status}", output)
    elif status != 0 and has_crashed:
        fail("a process crashed", output)
    elif framework and not report.passed and not report.failures:
        fail("no test ran", output)
    if is_ci:
        for skip in unexplained_skips(report):
            fail("skipped, which CI does not allow", skip)
    return report


def unexplained_skips(report: Report) -> list[str]:
    """Returns the skipped tests that no other tier runs."""
    return [skip for skip in report.skipped if not _RUNS_ELSEWHERE.search(skip)]


def may_repeat(step: Step, failure: Failure) -> bool:
    """Whether a failure is one test's, and about timing alone."""
    return (
        step.may_repeat
        and failure.selector is not None
        and (TIMING in failure.message or failure.message.startswith(_TIMED_OUT))
        and BROKEN_PROMISE not in failure.message
    )
