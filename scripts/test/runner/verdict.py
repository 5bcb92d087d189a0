"""The rules that turn results into a verdict."""

from __future__ import annotations

import re

from reports import SCRIPT, Failure, Report
from steps import Process

BROKEN_PROMISE = "[broken promise]"
"""Tests print this for two holders, a falling fencing token, a lost update or a failed model."""

# The second reason belongs to a function that other tests run in a child process.
_RUNS_ELSEWHERE = re.compile(r"make test-all|the others run it")


def read_report(process: Process, status: int, *, is_ci: bool) -> Report:
    """Returns the results of a step that has ended, with all that fails it besides its tests."""
    step, output = process.step, process.output()
    framework = step.framework
    report = framework.read(output, process.results) if framework else Report()
    report.skipped += re.findall(r"NOT RUN: (.*)", output)

    def fail(reason: str, text: str = "") -> None:
        report.failures.append(Failure(reason, text))

    if status != 0 and not (framework and report.failures and status == framework.failure_status):
        fail(f"exit status {status}", output)
        if framework is SCRIPT:
            report.passed = 0
    elif BROKEN_PROMISE in output and not report.failures and framework is not SCRIPT:
        # A script may print the marker for a bug that it has planted.
        fail("a promise is broken", output[output.index(BROKEN_PROMISE) :])
    elif framework and not report.passed and not report.failures:
        fail("no test ran", output)
    if is_ci:
        for skip in unexplained_skips(report):
            fail("skipped, which CI does not allow", skip)
    return report


def unexplained_skips(report: Report) -> list[str]:
    """Returns the skipped tests that no other tier runs."""
    return [skip for skip in report.skipped if not _RUNS_ELSEWHERE.search(skip)]
