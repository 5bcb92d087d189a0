"""The rehearsal reads a workflow as GitHub does, and refuses what it does not know."""

from __future__ import annotations

import pytest
from workflow import RehearsalError, combinations, expand, is_enabled, matches, needed_jobs

CONTEXT = {"matrix": {"part": "gem", "platform": {"target": "x86_64-linux-musl"}}}


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("${{ matrix.part }}-${{ matrix.platform.target }}", "gem-x86_64-linux-musl"),
        ("${{ matrix.part == 'gem' && 'yes' || 'no' }}", "yes"),
        ("${{ matrix.part == 'c' && 'yes' || '' }}", ""),
        ("${{ !endsWith(matrix.platform.target, 'musl') }}", "false"),
        (True, "true"),
    ],
)
def test_expressions_are_expanded(text: object, value: str) -> None:
    assert expand(text, CONTEXT) == value


@pytest.mark.parametrize("text", ["matrix.prat", "failure()", "matrix.part != 'c'", ""])
def test_unknown_expression_is_an_error(text: str) -> None:
    with pytest.raises(RehearsalError, match="can't evaluate"):
        expand("${{ " + text + " }}", CONTEXT)


def test_condition_needs_no_braces() -> None:
    steps = [{}, {"if": "matrix.part == 'gem'"}, {"if": "${{ matrix.part == 'c' }}"}]
    assert [is_enabled(step, CONTEXT) for step in steps] == [True, True, False]


def test_exclusion_removes_each_combination_that_has_its_values() -> None:
    matrix = {
        "a": [1, 2],
        "b": [{"x": 1}, {"x": 2}],
        "exclude": [{"a": 2, "b": {"x": 1}}, {"a": 1}],
    }
    assert list(combinations({"strategy": {"matrix": matrix}})) == [{"a": 2, "b": {"x": 2}}]
    assert list(combinations({})) == [{}]


def test_job_also_needs_what_its_needs_need() -> None:
    jobs = {"a": {}, "b": {"needs": "a"}, "c": {}, "d": {"needs": ["b"]}}
    assert needed_jobs(jobs, "d") == {"a", "b"}


@pytest.mark.parametrize(
    ("pattern", "selected"),
    [("{c,static}-*", ["c-musl"]), ("*-musl", ["c-musl", "command-musl"]), ("!c*", ["test-logs"])],
)
def test_patterns_select_artifacts(pattern: str, selected: list[str]) -> None:
    names = ["c-musl", "command-musl", "test-logs"]
    assert [name for name in names if matches(pattern, name)] == selected
