"""Selects the workspace's test programs, as options of `cargo test`."""

from __future__ import annotations

import functools
import json
import subprocess

from steps import ROOT


@functools.cache
def _by_package(kind: str) -> dict[str, list[str]]:
    """Returns each package's targets of a kind, without those that declare `test = false`."""
    command = ["cargo", "metadata", "--format-version=1", "--no-deps", "--offline"]
    try:
        printed = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, check=True).stdout
    except FileNotFoundError:
        raise SystemExit("error: cargo is missing; install it by https://rustup.rs") from None
    return {
        package["name"]: [
            target["name"]
            for target in package["targets"]
            if target["kind"] == [kind] and target["test"]
        ]
        for package in json.loads(printed)["packages"]
    }


def programs() -> str:
    """Selects the programs that have unit tests. `--bins` would also build all others."""
    return " ".join(f"--bin {name}" for names in _by_package("bin").values() for name in names)


def of(*packages: str) -> str:
    """Selects the test programs of these packages, named without `fencelock-`."""
    names = [name for package in packages for name in _by_package("test")[f"fencelock-{package}"]]
    return " ".join(f"--test {name}" for name in names)


def other_than(*selections: str) -> str:
    """Selects the test programs that none of these selections has."""
    taken = " ".join(selections).split()
    names = [name for names in _by_package("test").values() for name in names if name not in taken]
    return " ".join(f"--test {name}" for name in names)
