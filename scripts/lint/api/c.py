"""Compares the C header and the library's symbols with the last release. Fails on a break.

A compiled program relies on each function's types, each constant, and each field of a struct that
is no handle. That programs of that release run is tested by bindings/c/tests/suite.rs.
"""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]

REMOVED: set[str] = set()
"""The functions of the last release that are removed on purpose. CHANGELOG.md has the steps."""


def without_comments(path: Path) -> str:
    text = re.sub(r"/\*.*?\*/", "", path.read_text(), flags=re.S)
    return re.sub(r"//.*", "", text)


def normalize(text: str) -> str:
    return re.sub(r"\s*([*(),;{}])\s*", r"\1", re.sub(r"\s+", " ", text)).strip()


def read_declarations(path: Path) -> dict[str, str]:
    """Returns the definition or signature of each name that a header declares."""
    text = without_comments(path)
    found = {
        name: value for name, value in re.findall(r"^#define (FENCELOCK_\w+) (\S.*)$", text, re.M)
    }
    for body, name in re.findall(r"typedef struct \{(.*?)\} (\w+);", text, re.S):
        found[name] = normalize(body)
    for name, arguments in re.findall(r"typedef void \(\*(\w+)\)\((.*?)\);", text, re.S):
        found[name] = normalize(re.sub(r"\w+(,|$)", r"\1", arguments))
    for return_type, name, arguments in re.findall(
        r"^((?:const )?\w+ \**)(fencelock_\w+)\(([^;]*)\);", text, re.M
    ):
        # Without the parameters' names, which can change.
        types = re.sub(r"\w+\s*(,|$)", r"\1", arguments)
        found[name] = normalize(f"{return_type}({types})")
    return found


def main() -> int:
    now = read_declarations(ROOT / "include/fencelock.h")
    exported = set((ROOT / "bindings/c/symbols.txt").read_text().split())
    folder = subprocess.check_output([ROOT / "scripts/build/released-c.sh"], text=True).rstrip("\n")
    released = read_declarations(Path(folder, "include/fencelock.h"))
    breaks = [
        f"{name} is not in the last release; delete it from REMOVED"
        for name in sorted(REMOVED - released.keys())
    ]
    for name, form in sorted(released.items()):
        is_function = name.startswith("fencelock_") and "(" in form
        if name in REMOVED and name not in now and name not in exported:
            continue
        if name not in now or (is_function and name not in exported):
            breaks.append(f"{name} is gone")
        elif now[name] != form:
            breaks.append(f"{name} was {form}, and is {now[name]}")
    for line in breaks:
        print(line)
    return bool(breaks)


if __name__ == "__main__":
    sys.exit(main())
