"""Checks what docs/migrate says: its examples, and the test suites of other libraries.

An example is a project in docs/examples/migrating. Its script `run` tests it `before` and `after`
its `change.diff`, whose changed lines stand in the docs.

A suite is a folder in conformance/suites. Its script `run` downloads a library's own tests, runs
them against the drop-in, and writes `pass`, `fail` or `skip`, a tab and the test's name to a file.
`differences.tsv` has the name of each test that does not pass, a tab and the reason.

Each script gets a private Redis (REDIS_URL, REDIS_PORT), the repository (ROOT), and a folder that
it keeps between runs (CACHE).
"""

import os
import re
import shutil
import subprocess
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from pages import all_examples
from private_server import ROOT, TARGET
from programs import run, server

PAGE = "conformance/suites/README.md"
# A script's first run also downloads.
TIMEOUT_S = 1200
MANIFEST = re.compile(r"\+\+\+ \S*(requirements.txt|package.json|go.mod|pom.xml|Cargo.toml)")


def projects(folder: str) -> list[object]:
    scripts = sorted((ROOT / folder).glob("*/run"))
    return [pytest.param(script.parent, id=script.parent.name) for script in scripts]


each_example = pytest.mark.parametrize("example", projects("docs/examples/migrating"))
each_suite = pytest.mark.parametrize("suite", projects("conformance/suites"))


def run_script(source: Path, folder: Path, argument: str) -> list[str]:
    """Calls the script `run` in `folder`, and returns its lines that begin with `NOT RUN`."""
    cache = TARGET / "migrating" / source.parent.name / source.name
    cache.mkdir(parents=True, exist_ok=True)
    with server() as url:
        port = urlsplit(url).port
        env = {"REDIS_URL": f"redis://127.0.0.1:{port}/0", "REDIS_PORT": str(port)}
        env |= {"ROOT": str(ROOT), "CACHE": str(cache)}
        # Unlike Python's timeout, this one also ends the programs that the script has started.
        done = subprocess.run(
            ["timeout", "--kill-after=10", str(TIMEOUT_S), "./run", argument],
            cwd=folder,
            env=os.environ | env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            text=True,
            errors="replace",
        )
    print(done.stdout)
    assert done.returncode == 0, f"`run {argument}` exited with {done.returncode}"
    return re.findall(r"^NOT RUN: .*", done.stdout, re.MULTILINE)


def changed_lines(diff: str) -> list[str]:
    """The lines that a diff removes or adds, with their signs and without indentation."""
    lines = re.findall(r"^(?!--- |\+\+\+ )([-+])[ \t]*(\S.*?)\s*$", diff, re.MULTILINE)
    return [sign + line for sign, line in lines]


def differences(suite: Path) -> set[str]:
    """The tests that are known not to pass."""
    file = suite / "differences.tsv"
    rows = [row.split("\t") for row in file.read_text().splitlines()] if file.exists() else []
    for row in rows:
        assert len(row) == 2 and row[1], f"a line of {file} is not a test, a tab and a reason"
    return {test for test, _ in rows}


def documented_counts(suite: Path) -> tuple[int, int]:
    """How many tests pass, and how many there are, by the page's table."""
    pattern = rf"\| `{re.escape(suite.name)}` \| (\d+) of (\d+) \|"
    row = re.search(pattern, (ROOT / PAGE).read_text())
    assert row, f"{PAGE} has no row for {suite.name}"
    return int(row[1]), int(row[2])


@each_example
def test_page_shows_the_change(example: Path) -> None:
    """The pages need not show the lines that add fencelock as a dependency."""
    diffs = [block.code for block in all_examples() if block.language == "diff"]
    shown = changed_lines("\n".join(diffs))
    files = re.split(r"^(?=--- )", (example / "change.diff").read_text(), flags=re.MULTILINE)
    changed = [line for part in files if not MANIFEST.search(part) for line in changed_lines(part)]
    assert changed
    assert [line for line in changed if line not in shown] == []


@each_suite
def test_page_counts_the_differences(suite: Path) -> None:
    passing, total = documented_counts(suite)
    assert total - passing == len(differences(suite))


@pytest.mark.long
@each_example
def test_example_works_before_and_after_the_change(example: Path, tmp_path: Path) -> None:
    project = Path(shutil.copytree(example, tmp_path / example.name))
    not_run = run_script(example, project, "before")
    run(["git", "apply", "change.diff"], project)
    not_run += run_script(example, project, "after")
    # In CI the script has failed instead.
    if not_run:
        pytest.skip("\n".join(not_run))


@pytest.mark.long
@each_suite
def test_suite_passes_as_documented(suite: Path, tmp_path: Path) -> None:
    file = tmp_path / "results.tsv"
    file.touch()
    assert run_script(suite, suite, str(file)) == []
    results = [line.split("\t", 1) for line in file.read_text().splitlines()]
    assert results, "no test ran"
    assert {test for result, test in results if result != "pass"} == differences(suite)
    passing = sum(result == "pass" for result, _ in results)
    assert (passing, len(results)) == documented_counts(suite)
