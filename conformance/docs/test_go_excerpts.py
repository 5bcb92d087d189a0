"""The short examples in Go are excerpts of tests, which `make test-go` runs."""

from __future__ import annotations

import pytest
from pages import ROOT, marked

TESTS = {
    "go/credentials": "bindings/go/manual_test.go",
    "go/fenced": "bindings/go/goredisfencelock/manual_test.go",
    "go/file": "bindings/go/manual_test.go",
    "go/passing": "bindings/go/manual_test.go",
    "go/watch": "bindings/go/manual_test.go",
}
CLAIMED = set(TESTS)


def unindented(code: str) -> str:
    return "\n".join(line.lstrip() for line in code.splitlines())


@pytest.mark.parametrize("name", TESTS)
def test_excerpt_is_part_of_its_test(name: str) -> None:
    assert unindented(marked()[name]) in unindented((ROOT / TESTS[name]).read_text())
