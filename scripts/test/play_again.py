"""Plays the tests of a suite that failed once more, each alone, and tells which of them pass then.

A test that passes alone is unsteady: it failed because something else ran beside it, or by chance.
It is named, so that it can be mended, and does not end the whole run.

Arguments: the suite's log, `--`, and the suite's command. The exit status is 0 if all passed.
"""

from __future__ import annotations

import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

MANY = 12
"""So many failures are no accident: they are not played again."""
LIMIT_S = 900
CARGO_TARGET = re.compile(r"^error: (?:doc)?test failed, to rerun pass `(.+)`$", re.MULTILINE)
CARGO_BEGINS = re.compile(r"^ +(?:Running|Doc-tests) ", re.MULTILINE)
CARGO_FAILED = re.compile(r"^test (.+?) +\.\.\. FAILED$", re.MULTILINE)
PYTEST_FAILED = re.compile(
    r"^(?:FAILED|ERROR) ([^\s:]+::[^\s\[]+(?:\[.*?\](?= - |$))?)", re.MULTILINE
)
COLOUR = re.compile(r"\x1b\[[0-9;]*m")


@dataclass(frozen=True)
class Test:
    """What is played again: its name for people, and the command that plays it alone."""

    name: str
    command: tuple[str, ...]


def find_failed(log: str, suite: tuple[str, ...]) -> list[Test]:
    """Finds what failed in a suite's log; the whole suite where the log names no test."""
    log = COLOUR.sub("", log)
    tests: list[Test] = []
    if suite[:2] == ("cargo", "test"):
        tests = _of_cargo(log)
    elif "pytest" in suite or suite[0].endswith("test-cli.sh"):
        # A folder or file at the end gives way to the test.
        command = suite[:-1] if "pytest" in suite else suite
        tests = [Test(name, (*command, name)) for name in PYTEST_FAILED.findall(log)]
    return tests or [Test(" ".join(suite), suite)]


def _of_cargo(log: str) -> list[Test]:
    """Cargo names a target behind what it said, if a test of it failed."""
    tests: list[Test] = []
    begin = 0
    for match in CARGO_TARGET.finditer(log):
        said = CARGO_BEGINS.split(log[begin : match.start()])[-1]
        begin = match.end()
        # With all of the workspace cargo has built it already; for one package it would do so anew.
        options = match[1].split()
        if options[0] == "-p":
            options[:2] = ["--workspace"]
        command = ("cargo", "test", "--locked", *options)
        # A target without a result was killed, or crashed, in a test that it did not name.
        if "--doc" in command or "\ntest result: FAILED" not in said:
            tests.append(Test(match[1], command))
        else:
            names = CARGO_FAILED.findall(said)
            tests += [Test(name, (*command, "--", "--exact", name)) for name in names]
    return tests


def passes(test: Test) -> bool:
    """Plays a test alone, and shows what it says."""
    print(f"== once more, alone: {test.name}", flush=True)
    try:
        played = subprocess.run(
            test.command,
            timeout=LIMIT_S,
            check=False,
            text=True,
            errors="replace",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
    except subprocess.TimeoutExpired:
        print(f"ended after {LIMIT_S} s")
        return False
    print(played.stdout, flush=True)
    # Cargo calls it a success, too, if no test has the name.
    return played.returncode == 0 and (
        "--exact" not in test.command or "test result: ok. 1 passed" in played.stdout
    )


def main() -> int:
    """Plays what failed, and names what is unsteady and what is broken."""
    log, dashes, *suite = sys.argv[1:]
    if dashes != "--" or not suite:
        raise SystemExit(__doc__)
    tests = find_failed(Path(log).read_text(errors="replace"), tuple(suite))
    if len(tests) > MANY:
        print(f"failed: {len(tests)} tests of {' '.join(suite)}")
        return 1
    verdicts = [(test, passes(test)) for test in tests]
    for test, good in verdicts:
        print(f"{'unsteady, passed alone' if good else 'failed, also alone'}: {test.name}")
    return 0 if all(good for _, good in verdicts) else 1


if __name__ == "__main__":
    sys.exit(main())
