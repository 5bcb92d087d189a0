"""Runs each unmarked Python example as a program of its own, in an empty folder.

A block that starts with `# not run: REASON` is only compiled. pytest runs a block with tests.
"""

import re
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from pages import FOLDER, Example, all_examples, example_in
from programs import PYTHON, run, server, with_single_attempts

EXAMPLES = [one for one in all_examples() if one.language == "python" and not one.name]
EXAMPLES += [example_in(FOLDER / name) for name in ("beside_pottery.py", "sqlalchemy_fixture.py")]
# URLs in the examples, by the fixture whose private server replaces them.
URLS = {
    "redis_url": re.compile(r'redis://localhost:6379/0(?=")'),
    "zookeeper_url": re.compile(r'zookeeper://[^"\s]+(?=")'),
}


@pytest.fixture(scope="module")
def zookeeper_url() -> Iterator[str]:
    with server("zookeeper") as url:
        yield url


def run_example(example: Example, url: str, folder: Path, request: pytest.FixtureRequest) -> None:
    # With this padding, an error names the line of the page.
    code = "\n" * (example.line - 1) + with_single_attempts(example.code)
    compile(code, example.page, "exec")
    if example.code.startswith("# not run: "):
        return
    for fixture, pattern in URLS.items():
        if pattern.search(code):
            code = pattern.sub(request.getfixturevalue(fixture), code)
    (folder / "example.py").write_text(code)
    runner = ["-m", "pytest", "-q"] if "\ndef test_" in code else []
    run([*PYTHON, *runner, "example.py"], folder, {"FENCELOCK_URL": url})


@pytest.mark.parametrize("example", EXAMPLES, ids=str)
def test_example_runs(
    example: Example, redis_url: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    run_example(example, redis_url, tmp_path, request)


@pytest.mark.parametrize("example", [one for one in EXAMPLES if one.page == "README.md"], ids=str)
def test_readme_example_runs_on_zookeeper(
    example: Example, zookeeper_url: str, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    # An example either names its store, or reads FENCELOCK_URL.
    code, urls = URLS["redis_url"].subn(zookeeper_url, example.code)
    assert urls == 1 or "connect()" in code
    run_example(replace(example, code=code), zookeeper_url, tmp_path, request)
