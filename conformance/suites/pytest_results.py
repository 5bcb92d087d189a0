"""A pytest plugin that appends each test's result to the file that `RESULTS` names."""

import os
from pathlib import Path

import pytest

_results: dict[str, str] = {}


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    # A test passes if its setup, its call and its teardown do.
    if _results.get(report.nodeid, "pass") == "pass":
        _results[report.nodeid] = report.outcome[:4]


def pytest_sessionfinish() -> None:
    with Path(os.environ["RESULTS"]).open("a") as file:
        file.writelines(f"{result}\t{test}\n" for test, result in _results.items())
