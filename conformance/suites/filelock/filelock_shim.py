"""Points filelock's tests at fencelock.filelock, and leaves out those that never reach it.

Many tests are about filelock's other classes, or run in a subprocess. They would pass without
fencelock, so only tests that make one of our locks are reported.
"""

import os
from collections.abc import Generator
from pathlib import Path
from typing import Any

import fencelock.filelock
import filelock
import pytest

# These block `on_acquired` for 5 s, which here runs in the event loop, so their result is random.
BY_CHANCE = {
    "test_acquire_cancellation_does_not_release_later_claim",
    "test_runner_shutdown_waits_for_executor_acquire_rollback",
}
_results: dict[str, str] = {}
_reached: set[str] = set()


def _new(kind: Any, *_args: object, **_options: object) -> object:
    _reached.add(_running[0])
    return object.__new__(kind)


_running = [""]
setattr(fencelock.filelock.BaseFileLock, "__new__", staticmethod(_new))  # noqa: B010
for name in ("FileLock", "AsyncFileLock"):
    setattr(filelock, name, getattr(fencelock.filelock, name))


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Leaves out the cases for filelock's other classes, which only take time."""

    def is_for_other_class(item: pytest.Item) -> bool:
        given = getattr(getattr(item, "callspec", None), "params", {}).values()
        classes = [one for one in given if isinstance(one, type)]
        theirs = [filelock.BaseFileLock in one.__mro__ for one in classes]
        return bool(theirs) and all(theirs)

    items[:] = [item for item in items if not is_for_other_class(item)]
    for item in items:
        if item.name in BY_CHANCE:
            item.add_marker(pytest.mark.skip)
            _reached.add(item.nodeid)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    _running[0] = item.nodeid
    return (yield)


def pytest_runtest_logreport(report: pytest.TestReport) -> None:
    if report.failed or _results.get(report.nodeid) == "fail":
        _results[report.nodeid] = "fail"
    elif report.skipped:
        _results[report.nodeid] = "skip"
    else:
        _results.setdefault(report.nodeid, "pass")


def pytest_sessionfinish() -> None:
    with Path(os.environ["RESULTS"]).open("w") as file:
        file.writelines(f"{_results[test]}\t{test}\n" for test in _results if test in _reached)
