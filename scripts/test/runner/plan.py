"""The groups of suites that the Makefile's targets run, and the steps that they need."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterable

from ci_steps import BACKENDS, BUILDS, FORMAT, PACKAGES, PORTABLE, REST, TEST
from long_steps import LONG, RELEASE, SEARCH
from steps import Step

ALL = [*BUILDS, *FORMAT, *TEST, *REST, *LONG, *SEARCH, *RELEASE]
"""All steps. If two are ready to start, the earlier one goes first."""
STEPS = {step.name: step for step in ALL}


def _names(steps: Iterable[Step]) -> list[str]:
    return [step.name for step in steps]


def _suites_of(language: str) -> list[str]:
    """Returns CI's suites for one language, whose names begin with it."""
    suites = [name for name in _names([*TEST, *REST]) if name.split("-")[0] == language]
    return [*suites, "scenarios-bindings"] if language in ("python", "node", "c") else suites


_CORE_CHECKS = "format-rust lint-rust model reference sim sim-servers interleavings fuzz-corpus"
GROUPS = {
    "build": [*PACKAGES.split(), "setup-redis"],
    "format": _names(FORMAT),
    "test": _names(TEST),
    "test-portable": PORTABLE,
    "test-rest": _names([*FORMAT, *REST]),
    "test-all": _names([*FORMAT, *TEST, *REST, *LONG]),
    "search": _names(SEARCH),
    "release-check": _names(RELEASE),
    "test-core": [*_names([*TEST, *BACKENDS]), *_CORE_CHECKS.split()],
    "test-kubernetes": ["kubernetes", "kubernetes-slow", "scenarios-kubernetes"],
    **{
        f"test-{name}": _suites_of(name)
        for name in ["python", "node", "c", "cli", "go", "jvm", "ruby"]
    },
}
"""The suites of each target of the Makefile."""


def steps_for(names: Iterable[str], passed: Collection[str] = ()) -> list[Step]:
    """Returns these groups' and suites' steps with all that they need, except passed suites."""
    wanted: set[str] = set()
    suites = [suite for name in names for suite in GROUPS.get(name, [name])]
    open_names = [suite for suite in suites if suite not in passed]
    while open_names:
        name = open_names.pop()
        if name not in wanted:
            wanted.add(name)
            open_names += STEPS[name].needs
    steps = {step.name: step for step in ALL if step.name in wanted}
    # pytest loads all plugins in .venv, so it must not start while pip adds one.
    if {"setup-pytest", "setup-python"} <= wanted:
        steps["setup-pytest"] = dataclasses.replace(STEPS["setup-pytest"], needs=["setup-python"])
    return list(steps.values())
