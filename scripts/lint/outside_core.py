"""Fails if the files that ARCHITECTURE.md lists as lock logic outside the core have grown in sum.

Blank lines, comments and docstrings don't count. `--list` prints each file's count.
"""

import ast
import re
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
HEADING = "## Lock logic outside the core\n"
# Lower this when the files shrink. To add lines, move others into the core.
MAX_CODE_LINES = 5864


def find_listed_files(page: str, tracked: Collection[str]) -> set[str]:
    """Returns the files in the first column of the section's table.

    A name is a folder, a path, or the end of exactly one path. A function's name is passed over.
    """
    section = page.split(HEADING)[1].split("\n## ")[0]
    cells = " ".join(re.findall(r"^\|(.*?)\|", section, flags=re.MULTILINE))
    files = set()
    for name in re.findall(r"`([^`]*[./][^`]*)`", cells):
        if name.endswith("/"):
            found = [path for path in tracked if path.startswith(name)]
        else:
            found = [path for path in tracked if f"/{path}".endswith(f"/{name}")]
        if not found or (len(found) > 1 and not name.endswith("/")):
            sys.exit(f"ARCHITECTURE.md lists {name}, which matches {found}; write its whole path")
        files.update(found)
    return files


def count_code_lines(path: str, text: str) -> int:
    lines = text.splitlines()
    if path.endswith(".py"):
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
                last = node.end_lineno or node.lineno
                lines[node.lineno - 1 : last] = [""] * (last - node.lineno + 1)
    elif not path.endswith(".rb"):
        lines = re.sub(r"^\s*/\*.*?\*/", "", text, flags=re.MULTILINE | re.DOTALL).splitlines()
    comment = "#" if path.endswith((".py", ".rb")) else "//"
    return sum(bool(line) and not line.startswith(comment) for line in map(str.strip, lines))


def main() -> None:
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    listed = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    tracked = [path for path in listed if (ROOT / path).is_file()]
    files = sorted(find_listed_files((ROOT / "ARCHITECTURE.md").read_text(), tracked))
    counts = {path: count_code_lines(path, (ROOT / path).read_text()) for path in files}
    total = sum(counts.values())
    if "--list" in sys.argv:
        print(*(f"{count:5} {path}" for path, count in counts.items()), f"{total:5}", sep="\n")
    if total > MAX_CODE_LINES:
        sys.exit(
            f"the lock logic outside the core has {total} lines of code, and may have "
            f"{MAX_CODE_LINES}; move the new logic into the core, or remove as much"
        )


if __name__ == "__main__":
    main()
