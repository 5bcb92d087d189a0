"""Checks that each file and function that ARCHITECTURE.md names exists."""

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# Where a path may begin; `redis/` is short for the longest.
FOLDERS = ["", "core/src/", "core/src/backend/", "core/src/backend/redis/", "docs/"]
KINDS = "fn|struct|enum|trait|type|const|static|mod|def"
FILE = r"[\w.-]+/[\w./-]*|\w+\.(?:rs|lua|toml|md|sh|py)"


def files() -> set[str]:
    listed = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()
    folders = {f"{parent}/" for path in listed for parent in Path(path).parents}
    return {*listed, *folders}


def found(path: str, known: set[str]) -> str | None:
    places = (folder + path for folder in FOLDERS)
    return next((place for place in places if place in known or f"{place}/" in known), None)


def is_defined(name: str, path: str) -> bool:
    return re.search(rf"\b(?:{KINDS}) {name}\b", (ROOT / path).read_text()) is not None


def faults(line: str, known: set[str]) -> list[str]:
    """What a line names that is not there: files, and functions directly behind one."""
    wrong = []
    for path, names in re.findall(rf"`({FILE})`((?: `[\w:]+`)*)", line):
        place = found(path, known)
        if place is None:
            wrong.append(f"there is no {path}")
            continue
        functions = [name.rpartition("::")[2] for name in re.findall(r"`([\w:]+)`", names)]
        wrong += [f"{place} has no {name}" for name in functions if not is_defined(name, place)]
    return wrong


def main() -> int:
    known = files()
    text = re.sub(r"```.*?```", "", (ROOT / "ARCHITECTURE.md").read_text(), flags=re.DOTALL)
    wrong = [fault for line in text.splitlines() for fault in faults(line, known)]
    print(*wrong, sep="\n", end="\n" if wrong else "")
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
