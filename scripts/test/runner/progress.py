"""Records which suites have passed on a tree, so that a long run can resume."""

from __future__ import annotations

import hashlib
import os
import subprocess
from collections.abc import Mapping
from pathlib import Path


def tree_hash(root: Path, environment: Mapping[str, str]) -> str:
    """Hashes what decides a verdict: the tests' settings, and all files that git doesn't ignore."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    try:
        listed = subprocess.run(command, cwd=root, capture_output=True, check=True)
    except FileNotFoundError, subprocess.CalledProcessError:
        raise SystemExit("error: a run that can resume needs git, and a clone") from None
    settings = [item for item in environment.items() if item[0].startswith("FENCELOCK_")]
    digest = hashlib.sha256(repr(sorted(settings)).encode())
    for name in sorted(listed.stdout.split(b"\0")):
        file = root / os.fsdecode(name)
        if file.is_file():
            digest.update(name + b"\0" + hashlib.sha256(file.read_bytes()).digest())
    return digest.hexdigest()[:16]


class Progress:
    """The suites that have passed, with their numbers of tests, in a file with one line each."""

    def __init__(self, file: Path) -> None:
        self.file = file
        lines = file.read_text().splitlines() if file.exists() else []
        self.passed = {name: int(count) for name, count in map(str.split, lines)}

    def record(self, suite: str, count: int) -> None:
        """Adds a suite at once, as the run may be killed."""
        with self.file.open("a") as file:
            file.write(f"{suite} {count}\n")
