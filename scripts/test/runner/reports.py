"""Reads the results of each test framework, and knows how to select one of its tests."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from xml.etree import ElementTree


@dataclass(frozen=True)
class Failure:
    """A failed test, or a failure of a suite outside its tests."""

    name: str
    message: str
    selector: tuple[str, ...] | None = None
    """The arguments that make the suite's command run this test alone."""
    details: str = ""
    """A traceback or captured output."""


@dataclass
class Report:
    """The results of one run of a suite."""

    passed: int = 0
    failures: list[Failure] = field(default_factory=list)
    skipped: list[str] = field(default_factory=list)
    """The name of each skipped test, with the reason."""


@dataclass(frozen=True)
class Framework:
    """How a test framework reports."""

    read: Callable[[str, Path], Report]
    """Takes the suite's output, and the folder into which the suite may have written files."""
    failure_status: int = 1
    """The exit status that means "some tests failed" and nothing worse."""


def _read_cargo(output: str, _: Path) -> Report:
    results = re.findall(r"^test result: (\w+)\. (\d+) passed; (\d+) failed", output, re.M)
    report = Report(passed=sum(int(passed) for _, passed, _ in results))
    report.skipped = re.findall(r"^test (.+? +\.\.\. ignored.*)$", output, re.M)
    sections = r"^---- (.+?)(?: stdout)? ----\n(.*?)(?=^---- .+? ----$|^failures:$)"
    for name, text in re.findall(sections, output, re.M | re.S):
        report.failures.append(Failure(name, text.strip(), ("--exact", name)))
    # A test program that crashed or was killed prints no result, but rust.sh and cargo name it.
    failed_programs = len(re.findall(r"^error: (?:doc)?test failed, to rerun", output, re.M))
    is_explained = failed_programs == sum(result == "FAILED" for result, _, _ in results)
    is_explained &= len(results) >= len(re.findall(r"^== tests of ", output, re.M))
    if not is_explained or len(report.failures) != sum(int(failed) for _, _, failed in results):
        report.failures.append(Failure("a test program ended without a full report", output))
    return report


def _read_junit(folder: Path, select: Callable[[ElementTree.Element], tuple[str, ...]]) -> Report:
    report = Report()
    for file in sorted(folder.glob("*.xml")):
        for case in ElementTree.parse(file).iter("testcase"):
            name = f"{case.get('classname')}.{case.get('name')}"
            problems = [*case.iter("failure"), *case.iter("error")]
            skip = case.find("skipped")
            if problems:
                message = "\n".join(problem.get("message", "") for problem in problems)
                details = "\n".join(part.text or "" for part in case)
                report.failures.append(Failure(name, message, select(case), details))
            elif skip is not None:
                report.skipped.append(f"{name}: {skip.get('message', '')}")
            else:
                report.passed += 1
    return report


def _select_pytest(case: ElementTree.Element) -> tuple[str, ...]:
    # The class name is the file's path with dots, followed by the classes around the test.
    file = case.get("file", "")
    classes = case.get("classname", "").split(".")[len(Path(file).parts) :]
    return ("::".join([file, *classes, case.get("name", "")]),)


def _select_surefire(case: ElementTree.Element) -> tuple[str, ...]:
    method = re.sub(r"[(\[].*", "", case.get("name", ""))
    return (f"-Dtest={case.get('classname')}#{method}",)


def _read_node(_: str, folder: Path) -> Report:
    report = Report()
    for file in folder.glob("*.jsonl"):
        for test in map(json.loads, file.read_text().splitlines()):
            name = f"{Path(test['file']).name}: {test['name']}"
            if "message" in test:
                pattern = re.sub(r"[.*+?^${}()|[\]\\/]", r"\\\g<0>", test["name"])
                alone = (f"--test-name-pattern=^{pattern}$", test["file"])
                selector = alone if test.get("selectable") else None
                report.failures.append(Failure(name, test["message"], selector, test["details"]))
            elif "skip" not in test:
                report.passed += 1
            elif test["skip"] != "test name does not match pattern":
                report.skipped.append(f"{name}: {test['skip']}")
    for file in folder.glob("*.running"):
        report.failures.append(Failure(file.read_text(), "its process exited early or crashed"))
    return report


_GO_KILLED = re.compile(r"^signal: ", re.M)


def _read_go(output: str, _: Path) -> Report:
    """Reads the output of `go test -json`. Subtests count as one test, but each fails by itself."""
    report = Report()
    printed: dict[tuple[str, str], str] = {}
    unfinished: set[tuple[str, str]] = set()
    failed: list[tuple[str, str]] = []
    for line in output.splitlines():
        if not line.startswith("{"):
            continue
        event = json.loads(line)
        action, test = event["Action"], event.get("Test", "")
        key = (event.get("Package") or event["ImportPath"], test)
        printed[key] = printed.get(key, "") + event.get("Output", "")
        if action == "run":
            unfinished.add(key)
        elif action in ("pass", "fail", "skip"):
            unfinished.discard(key)
        if action == "skip" and test:
            report.skipped.append(f"{test}: {printed[key]}")
        elif action == "pass" and test and "/" not in test:
            report.passed += 1
        elif action == "fail":
            failed.append(key)
    for package, test in failed:
        # A test fails with its subtests, and a package with its tests.
        prefix = f"{test}/" if test else ""
        has_cause = any(p == package and t != test and t.startswith(prefix) for p, t in failed)
        has_own_error = re.search(r"_test\.go:\d+: ", printed[package, test])
        if test and (has_own_error or not has_cause):
            selector = (f"-run=^{test.partition('/')[0]}$",)
            report.failures.append(Failure(test, printed[package, test], selector))
        elif not has_cause or (not test and _GO_KILLED.search(printed[package, test])):
            report.failures.append(Failure(package, "".join(printed.values())))
    for key in sorted(unfinished):
        report.failures.append(Failure(f"{key[1]} did not end", printed[key] + printed[key[0], ""]))
    return report


def _read_minitest(output: str, _: Path) -> Report:
    report = Report()
    sections = r"^ +\d+\) (\w+):\n(\S+#(\w+))(.*?)(?=^ +\d+\) \w+:$|^\d+ runs, )"
    for kind, name, method, text in re.findall(sections, output, re.M | re.S):
        if kind == "Skipped":
            report.skipped.append(name + text.rstrip())
        else:
            report.failures.append(Failure(name, text.strip(), ("--name", method)))
    totals = r"^(\d+) runs, \d+ assertions, (\d+) failures, (\d+) errors, (\d+) skips"
    for runs, *others in re.findall(totals, output, re.M):
        report.passed += int(runs) - sum(map(int, others))
    return report


def _read_script(output: str, _: Path) -> Report:
    totals = re.findall(r"^(\d+) passed, (\d+) failed$", output, re.M)
    if not totals:
        return Report(passed=1)
    passed, failed = int(totals[-1][0]), max(int(failed) for _, failed in totals)
    report = Report(passed)
    # The script's output describes all of its failures, and is shown once.
    for number in range(1, failed + 1):
        report.failures.append(Failure(f"failure {number} of {failed}", output * (number == 1)))
    return report


CARGO = Framework(_read_cargo, failure_status=101)
PYTEST = Framework(lambda _, folder: _read_junit(folder, _select_pytest))
SUREFIRE = Framework(lambda _, folder: _read_junit(folder, _select_surefire))
NODE = Framework(_read_node)
GO = Framework(_read_go)
MINITEST = Framework(_read_minitest)
SCRIPT = Framework(_read_script)
"""A script whose exit status decides. It is one test, unless it ends with `N passed, N failed`."""
