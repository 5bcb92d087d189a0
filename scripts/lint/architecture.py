"""Checks that each file and function that ARCHITECTURE.md names exists."""

import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# The folders that a path in the page may be relative to.
FOLDERS = ["", "core/src/", "core/src/protocol/", "core/src/protocol/redis/", "docs/"]
FOLDERS += ["python/python/fencelock/", "node/lib/"]
KINDS = "fn|struct|enum|trait|type|const|static|mod|def"
FILE = r"[\w.-]+/[\w./-]*|\w+\.(?:rs|lua|toml|md|sh|py)"


def list_files() -> set[str]:
    listed = subprocess.check_output(["git", "ls-files"], cwd=ROOT, text=True).splitlines()
    folders = {f"{parent}/" for path in listed for parent in Path(path).parents}
    return {*listed, *folders}


def resolve_path(path: str, known: set[str]) -> str | None:
    places = (folder + path for folder in FOLDERS)
    return next((place for place in places if place in known or f"{place}/" in known), None)


def is_defined(name: str, path: str) -> bool:
    return re.search(rf"\b(?:{KINDS}) {name}\b", (ROOT / path).read_text()) is not None


def find_errors(line: str, known: set[str]) -> list[str]:
    """Returns an error for each missing file that a line names, or function that follows a file."""
    errors = []
    for path, names in re.findall(rf"`({FILE})`((?: `[\w:]+`)*)", line):
        place = resolve_path(path, known)
        if place is None:
            errors.append(f"there is no {path}")
            continue
        functions = [name.rpartition("::")[2] for name in re.findall(r"`([\w:]+)`", names)]
        errors += [f"{place} has no {name}" for name in functions if not is_defined(name, place)]
    return errors


def main() -> int:
    known = list_files()
    text = re.sub(r"```.*?```", "", (ROOT / "ARCHITECTURE.md").read_text(), flags=re.DOTALL)
    errors = [fault for line in text.splitlines() for fault in find_errors(line, known)]
    print(*errors, sep="\n", end="\n" if errors else "")
    return 1 if errors else 0


if __name__ == "__main__":
    sys.exit(main())
