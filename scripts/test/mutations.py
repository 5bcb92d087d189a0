"""Applies textual mutations, such as those of conformance/rules.toml, to a copy of the tree.

A mutation replaces the text `find` in its `file` by the text `put`.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Mapping
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
Mutation = Mapping[str, str]


class StaleMutationError(Exception):
    """A mutation does not fit its file."""


def read_source(mutation: Mutation, root: Path = ROOT) -> str:
    """Returns the text of a mutation's file."""
    path = root / mutation["file"]
    if not path.is_file():
        raise StaleMutationError(f"{mutation['file']} does not exist")
    return path.read_text()


def mutate(text: str, mutation: Mutation) -> str:
    """Returns a file's text with the mutation, whose `find` must occur exactly once."""
    count = text.count(mutation["find"])
    if count != 1:
        raise StaleMutationError(f"{mutation['file']} has its text {count} times, not once")
    return text.replace(mutation["find"], mutation["put"])


def copy_tree(copy: Path, changed: Mapping[str, str], root: Path = ROOT) -> None:
    """Copies the work tree's files, except those that git ignores, with `changed` texts for some.

    Unchanged files keep their modification times, so that little is rebuilt.
    """
    listed = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    printed = subprocess.check_output(listed, cwd=root, text=True)
    names = {name for name in printed.split("\0") if (root / name).is_file()}
    for name in names:
        source, target = root / name, copy / name
        content = changed[name].encode() if name in changed else source.read_bytes()
        if not target.exists() or target.read_bytes() != content:
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_bytes(content)
            shutil.copymode(source, target)
    for old in copy.rglob("*"):
        if old.is_file() and str(old.relative_to(copy)) not in names and ".venv" not in old.parts:
            old.unlink()
