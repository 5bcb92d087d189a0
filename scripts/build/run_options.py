"""Writes the options of `fencelock run --help` into the manual's page for the command.

Usage: run_options.py [--check] PROGRAM, where PROGRAM is the built command. With `--check`, it
writes nothing, and fails if the page is stale.
"""

from __future__ import annotations

import argparse
import os
import re
import subprocess
import sys
from pathlib import Path

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/command.md"
BEGIN, END = "<!-- scripts/build/run_options.py -->\n\n", "\n<!-- end -->\n"
# All commands have these options, so the page's introduction covers them.
COMMON = {"--url <URL>", "--server-timeout <TIME>", "-h, --help"}


def read_help(program: str) -> str:
    # The layout of the help follows the terminal's width, or else COLUMNS.
    return subprocess.run(
        [program, "run", "--help"],
        env=os.environ | {"COLUMNS": "100"},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=True,
    ).stdout


def list_options(help_text: str) -> str:
    """Returns a Markdown list with an item for each option."""
    section = help_text.split("\nOptions:\n")[1].split("\n\n")[0]
    items = []
    # An option is indented by at most six spaces, and the further lines of its text by more.
    for entry in re.split(r"\n(?= {2,6}-)", section):
        option, description = re.split(r"\s{2,}", entry.strip(), maxsplit=1)
        if option not in COMMON:
            text = re.sub(r"--[a-z][a-z-]*", r"`\g<0>`", " ".join(description.split()))
            items.append(f"- **`{option}`**: {text}.\n")
    return "".join(items)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true")
    parser.add_argument("program")
    arguments = parser.parse_args()
    page = PAGE.read_text(encoding="utf-8")
    before, rest = page.split(BEGIN)
    after = rest.split(END, maxsplit=1)[1]
    current = before + BEGIN + list_options(read_help(arguments.program)) + END + after
    if not arguments.check:
        PAGE.write_text(current, encoding="utf-8")
    elif page != current:
        sys.exit(f"{PAGE} is stale; run: python3 {sys.argv[0]} {arguments.program}")


if __name__ == "__main__":
    main()
