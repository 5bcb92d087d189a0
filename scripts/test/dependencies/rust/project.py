"""Makes a project that depends on the crate, in the current folder.

write oldest|newest                writes Cargo.toml
verify oldest|newest [RUSQLITE]    fails unless cargo chose the versions asked for, and prints some
rusqlite                           prints each minor version of rusqlite that the crate allows

Stable cargo can't prefer old versions. So the project pins each of the crate's dependencies to the
lowest version allowed, as a user's project may.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

CRATE = Path(__file__).resolve().parents[4] / "core"
PRIVATE_FEATURES = {"model"}


def metadata(*arguments: str) -> Any:
    command = ["cargo", "metadata", "--quiet", "--format-version=1", *arguments]
    return json.loads(subprocess.check_output(command))


def find_crate(found: Any) -> Any:
    return next(package for package in found["packages"] if package["name"] == "fencelock")


def lowest(requirement: str) -> str:
    """Returns the lowest version that a requirement such as `^1.5` or `>=0.32, <0.45` allows."""
    found = re.match(r"(?:\^|~|>=|=)([\d.]+)", requirement)
    if not found:
        raise SystemExit(f"error: the requirement {requirement} has no lowest version")
    return ".".join([*found[1].split("."), "0", "0"][:3])


def write(features: list[str], pins: dict[str, str]) -> None:
    lines = [
        '[package]\nname = "shop"\nversion = "0.1.0"\nedition = "2024"',
        '[[bin]]\nname = "shop"\npath = "main.rs"',
        "[workspace]\n[dependencies]",
        f"fencelock = {{ path = {json.dumps(str(CRATE))}, features = {json.dumps(features)} }}",
        *(
            f'{name} = {{ version = "={pin}", default-features = false }}'
            for name, pin in pins.items()
        ),
    ]
    Path("Cargo.toml").write_text("\n".join(lines) + "\n")


def verify(pins: dict[str, str]) -> None:
    """A pin alone proves nothing: cargo may give the crate another major version beside it."""
    found = metadata()
    crate = find_crate(found)["id"]
    used = next(node["dependencies"] for node in found["resolve"]["nodes"] if node["id"] == crate)
    versions = {one["name"]: one["version"] for one in found["packages"] if one["id"] in used}
    for name, pin in pins.items():
        if versions[name] != pin:
            raise SystemExit(f"error: the crate got {name} {versions[name]}, not {pin}")
    print(", ".join(f"{name} {versions[name]}" for name in ("rusqlite", "rustls", "tokio")))


def main(action: str, end: str = "", rusqlite: str = "") -> None:
    crate = find_crate(metadata("--no-deps", f"--manifest-path={CRATE}/Cargo.toml"))
    ranges = {one["name"]: one["req"] for one in crate["dependencies"] if one["kind"] != "dev"}
    pins = {name: lowest(allowed) for name, allowed in ranges.items()} if end == "oldest" else {}
    if rusqlite:
        pins["rusqlite"] = rusqlite
    if action == "write":
        write(sorted(set(crate["features"]) - PRIVATE_FEATURES), pins)
    elif action == "verify":
        verify(pins)
    else:
        first, beyond = map(int, re.findall(r"0\.(\d+)", ranges["rusqlite"]))
        print(*(f"0.{minor}.0" for minor in range(first, beyond)))


if __name__ == "__main__":
    main(*sys.argv[1:])
