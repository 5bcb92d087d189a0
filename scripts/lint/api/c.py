"""Compares the C header and the library's symbols with those of the releases. Fails on a break.

A compiled program relies on each function's types, each constant, and each field of a struct that
is no handle. That programs of the releases run is tested by bindings/c/tests/suite.rs.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
RELEASED = ROOT / "conformance/released/c"


def without_comments(path: Path) -> str:
    text = re.sub(r"/\*.*?\*/", "", path.read_text(), flags=re.S)
    return re.sub(r"//.*", "", text)


def normal(text: str) -> str:
    return re.sub(r"\s*([*(),;{}])\s*", r"\1", re.sub(r"\s+", " ", text)).strip()


def surface(path: Path) -> dict[str, str]:
    """What a header declares: the name, and what programs know of it."""
    text = without_comments(path)
    found = {
        name: value for name, value in re.findall(r"^#define (FENCELOCK_\w+) (\S.*)$", text, re.M)
    }
    for body, name in re.findall(r"typedef struct \{(.*?)\} (\w+);", text, re.S):
        found[name] = normal(body)
    for name, arguments in re.findall(r"typedef void \(\*(\w+)\)\((.*?)\);", text, re.S):
        found[name] = normal(re.sub(r"\w+(,|$)", r"\1", arguments))
    for gives, name, arguments in re.findall(
        r"^((?:const )?\w+ \**)(fencelock_\w+)\(([^;]*)\);", text, re.M
    ):
        # Without the parameters' names, which can change.
        types = re.sub(r"\w+\s*(,|$)", r"\1", arguments)
        found[name] = normal(f"{gives}({types})")
    return found


def main() -> int:
    now = surface(ROOT / "include/fencelock.h")
    exported = set((ROOT / "bindings/c/symbols.txt").read_text().split())
    released: dict[str, set[str]] = {}
    for header in RELEASED.glob("*/include/fencelock.h"):
        for name, was in surface(header).items():
            released.setdefault(name, set()).add(was)
    breaks = []
    for name, all_were in sorted(released.items()):
        is_function = name.startswith("fencelock_") and any("(" in was for was in all_were)
        if name not in now or (is_function and name not in exported):
            breaks.append(f"{name} is gone")
        # Where releases differ the programs that are tested show that both work.
        elif now[name] not in all_were:
            breaks.append(f"{name} was {' or '.join(sorted(all_were))}, and is {now[name]}")
    for line in breaks:
        print(line)
    return bool(breaks)


if __name__ == "__main__":
    sys.exit(main())
