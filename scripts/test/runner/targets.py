"""Selects the workspace's test programs, as options of `cargo test`."""

from __future__ import annotations

import functools
import json
import subprocess

from steps import ROOT


@functools.cache
def _by_package() -> dict[str, list[str]]:
    command = ["cargo", "metadata", "--format-version=1", "--no-deps", "--offline"]
    try:
        printed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    except FileNotFoundError:
        raise SystemExit("error: cargo is missing; install it by https://rustup.rs") from None
    return {
        package["name"]: [one["name"] for one in package["targets"] if one["kind"] == ["test"]]
        for package in json.loads(printed)["packages"]
    }


def of(*packages: str) -> str:
    """Selects the test programs of these packages, named without `fencelock-`."""
    names = [name for package in packages for name in _by_package()[f"fencelock-{package}"]]
    return " ".join(f"--test {name}" for name in names)


def other_than(*selections: str) -> str:
    """Selects the test programs that none of these selections has."""
    taken = " ".join(selections).split()
    names = [name for names in _by_package().values() for name in names if name not in taken]
    return " ".join(f"--test {name}" for name in names)
