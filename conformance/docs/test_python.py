"""Runs each unmarked Python example as a program of its own, in an empty folder.

A block that starts with `# not run: REASON` is only compiled. One that has tests is run by pytest.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from pages import Example, all_examples
from programs import PYTHON, run, server

EXAMPLES = [one for one in all_examples() if one.language == "python" and not one.name]
FRAGMENTS = [one for one in EXAMPLES if one.code.startswith("# not run: ")]
PROGRAMS = [one for one in EXAMPLES if one not in FRAGMENTS]
# URLs in the examples, by the fixture whose private server replaces them.
URLS = {
    "zookeeper_url": re.compile(r'zookeeper://[^"\s]+(?=")'),
    "sentinel_url": re.compile(r'redis://sentinel1:[^"\s]+(?=")'),
}


@pytest.fixture(scope="module")
def zookeeper_url() -> Iterator[str]:
    with server("zookeeper") as url:
        yield url


@pytest.fixture
def sentinel_url() -> Iterator[str]:
    with server("sentinel") as url:
        yield url


def run_example(example: Example, url: str, folder: Path, request: pytest.FixtureRequest) -> None:
    code = example.code
    for fixture, pattern in URLS.items():
        if pattern.search(code):
            code = pattern.sub(request.getfixturevalue(fixture), code)
    (folder / "example.py").write_text(with_page_lines(example, code))
    runner = ["-m", "pytest", "-q"] if "\ndef test_" in code else []
    run([*PYTHON, *runner, "example.py"], folder, {"FENCELOCK_URL": url})


def with_page_lines(example: Example, code: str) -> str:
    """Pads the code, so that an error names the line of the page."""
    return "\n" * (example.line - 1) + code


@pytest.mark.parametrize("example", FRAGMENTS, ids=str)
def test_fragment_compiles(example: Example) -> None:
    compile(with_page_lines(example, example.code), example.page, "exec")


@pytest.mark.parametrize("example", PROGRAMS, ids=str)
def test_example_runs(
    example: Example, redis_url: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    run_example(example, redis_url, tmp_path, request)


@pytest.mark.parametrize("example", [one for one in PROGRAMS if one.page == "README.md"], ids=str)
def test_readme_example_runs_on_zookeeper(
    example: Example, zookeeper_url: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    run_example(example, zookeeper_url, tmp_path, request)
