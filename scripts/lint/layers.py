"""Holds the direction between the rooms of the core: each uses those after it, and none before."""

import re
import sys
from pathlib import Path

SOURCE = Path(__file__).resolve().parents[2] / "core" / "src"
# What users touch comes first, and may use all of them.
ROOMS = ["session", "decisions", "backend", "process", "base"]


def upward(room: str) -> re.Pattern[str]:
    """Finds uses of modules that come before this room, in whatever a `use` lists."""
    at_top = [path.stem for path in SOURCE.iterdir() if path.stem not in (*ROOMS, "lib")]
    before = "|".join(at_top + ROOMS[: ROOMS.index(room)])
    return re.compile(rf"\bcrate::(?:\{{[^;]*?\b)?(?:{before})\b(?:::|;|,|\}})")


def main() -> int:
    found = [
        f"{path.relative_to(SOURCE)}:{text[: use.start()].count(chr(10)) + 1}: {use[0]}"
        for room in ROOMS
        for path in sorted((SOURCE / room).rglob("*.rs"))
        # A file of tests may use the public API.
        if path.name != "tests.rs"
        for text in [path.read_text()]
        for use in upward(room).finditer(text)
    ]
    print(*found, sep="\n", end="\n" if found else "")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
