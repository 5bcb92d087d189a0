#!/usr/bin/env python3
"""Checks what docs/migrating.md says: its examples, and the test suites of other libraries.

An example is a project in docs/examples/migrating. Its script `run` tests it `before` and `after`
its `change.diff`, whose changed lines stand in the docs.

A suite is a folder in conformance/suites. Its script `run` downloads a library's own tests, runs
them against the drop-in, and writes `pass`, `fail` or `skip`, a tab and the test's name to a file.
`differences.tsv` has the name of each test that does not pass, a tab and the reason.

Each script gets a private Redis (REDIS_URL, REDIS_PORT), the repository (ROOT), and a folder that
it keeps between runs (CACHE).
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from urllib.parse import urlsplit

from private_server import ROOT, TARGET, cargo_build, private_server

DOCS = ROOT / "docs/migrating.md"
EXAMPLES = ROOT / "docs/examples/migrating"
SUITES = ROOT / "conformance/suites"
# The longest run of one script, in seconds. A first one also downloads.
LIMIT = 1200


class CheckError(Exception):
    """An example or a suite is not as the docs say."""


def play(source: Path, folder: Path, argument: str) -> None:
    """Calls the script `run` in this folder, with a server of its own."""
    cache = TARGET / "migrating" / source.parent.name / source.name
    cache.mkdir(parents=True, exist_ok=True)
    inherited = {name: value for name, value in os.environ.items() if name != "FENCELOCK_URL"}
    with private_server("debug") as url:
        port = urlsplit(url).port
        given = {"REDIS_URL": f"redis://127.0.0.1:{port}/0", "REDIS_PORT": str(port)}
        given |= {"ROOT": str(ROOT), "CACHE": str(cache)}
        # Unlike Python's time limit, this one also ends the programs that the script has started.
        command = ["timeout", "--kill-after=10", str(LIMIT), "./run", argument]
        done = subprocess.run(
            command, cwd=folder, env=inherited | given, stdin=subprocess.DEVNULL, check=False
        )
    if done.returncode != 0:
        raise CheckError(f"`run {argument}` ended with status {done.returncode}")


def changed_lines(diff: str) -> list[str]:
    """The lines that a diff removes or adds, with their signs and without indentation."""
    lines = re.findall(r"^(?!--- |\+\+\+ )([-+])[ \t]*(\S.*?)\s*$", diff, re.MULTILINE)
    return [sign + line for sign, line in lines]


def check_example_in_docs(example: Path) -> None:
    """Finds the changed lines in the docs, except those that add fencelock as a dependency."""
    blocks = re.findall(r"^```diff\n(.*?)^```", DOCS.read_text(), re.DOTALL | re.MULTILINE)
    shown = changed_lines("\n".join(blocks))
    files = re.split(r"^(?=--- )", (example / "change.diff").read_text(), flags=re.MULTILINE)
    manifest = re.compile(r"\+\+\+ \S*(requirements.txt|package.json|go.mod|pom.xml|Cargo.toml)")
    changed = [line for part in files if not manifest.search(part) for line in changed_lines(part)]
    missing = [line for line in changed if line not in shown]
    if missing or not changed:
        raise CheckError(f"{DOCS.name} lacks the lines of change.diff: {missing}")


def play_example(example: Path) -> None:
    with tempfile.TemporaryDirectory(prefix="fencelock-example-") as scratch:
        project = Path(shutil.copytree(example, Path(scratch, example.name)))
        play(example, project, "before")
        if subprocess.run(["git", "apply", "change.diff"], cwd=project, check=False).returncode:
            raise CheckError("change.diff does not apply")
        play(example, project, "after")


def differences(suite: Path) -> set[str]:
    """The tests that are known not to pass."""
    file = suite / "differences.tsv"
    rows = [row.split("\t") for row in file.read_text().splitlines()] if file.exists() else []
    if any(len(row) != 2 or not row[1] for row in rows):
        raise CheckError("a line of differences.tsv is not a test, a tab and a reason")
    return {test for test, _ in rows}


def documented(suite: Path) -> tuple[int, int]:
    """How many tests pass, and how many there are, by the table in the docs."""
    row = re.search(rf"\| `{re.escape(suite.name)}` \| (\d+) of (\d+) \|", DOCS.read_text())
    if row is None:
        raise CheckError(f"{DOCS.name} has no row for this suite")
    return int(row[1]), int(row[2])


def check_suite_in_docs(suite: Path) -> None:
    passing, total = documented(suite)
    if total - passing != len(differences(suite)):
        raise CheckError(f"{DOCS.name} and differences.tsv disagree")


def play_suite(suite: Path, with_docs: bool) -> None:
    with tempfile.NamedTemporaryFile("r", prefix="fencelock-suite-") as file:
        play(suite, suite, file.name)
        results = [line.split("\t", 1) for line in Path(file.name).read_text().splitlines()]
    others = {test for result, test in results if result != "pass"}
    passing = sum(result == "pass" for result, _ in results)
    print(f"suite {suite.name}: {passing} of {len(results)} pass", flush=True)
    if not results:
        raise CheckError("no test ran")
    if others != (known := differences(suite)):
        raise CheckError(f"fail: {sorted(others - known)}; pass now: {sorted(known - others)}")
    if with_docs and documented(suite) != (passing, len(results)):
        raise CheckError(f"{DOCS.name} has other numbers")


def check(folder: Path, with_docs: bool, plays: bool) -> None:
    is_suite = folder.parent == SUITES
    if with_docs:
        (check_suite_in_docs if is_suite else check_example_in_docs)(folder)
    if plays:
        begun = time.monotonic()
        print(f"== {folder.relative_to(ROOT)}", flush=True)
        if is_suite:
            play_suite(folder, with_docs)
        else:
            play_example(folder)
        print(f"{folder.relative_to(ROOT)}: as documented, {time.monotonic() - begun:.0f} s")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("only", nargs="?", default="", help="a pattern for the folders' paths")
    parser.add_argument("--without-docs", action="store_true", help="don't compare with the docs")
    parser.add_argument("--only-docs", action="store_true", help="run nothing")
    given = parser.parse_args()
    scripts = sorted([*EXAMPLES.glob("*/run"), *SUITES.glob("*/run")])
    folders = [run.parent for run in scripts]
    folders = [one for one in folders if re.search(given.only, str(one.relative_to(ROOT)))]
    if not folders:
        parser.error(f"no example or suite matches {given.only!r}")
    if not given.only_docs and not (TARGET / "debug/fencelock-testserver").exists():
        cargo_build("--workspace", "--bin", "fencelock-testserver")
    failures = []
    for folder in folders:
        try:
            check(folder, with_docs=not given.without_docs, plays=not given.only_docs)
        except CheckError as failure:
            failures.append(f"failed: {folder.relative_to(ROOT)}: {failure}\n")
    sys.stderr.writelines(failures)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
