"""Detects the toolchains that `make setup` does not install."""

import os
import re
import shutil
import subprocess
from dataclasses import dataclass

Version = tuple[int, ...]


@dataclass(frozen=True)
class Tool:
    program: str
    version_args: tuple[str, ...] = ()
    """The arguments that make the program print its version."""
    min_version: Version = ()

    def unavailable_reason(self) -> str | None:
        """Returns why this machine can't build with the tool, or None if it can."""
        if shutil.which(self.program) is None:
            return f"{self.program} is not installed"
        found = self._version()
        if found < self.min_version:
            required, installed = format_version(self.min_version), format_version(found)
            return f"{self.program} {required} is not installed, only {installed}"
        return None

    def _version(self) -> Version:
        if not self.version_args:
            return ()
        # Run outside any project: Go would read go.mod, and download the toolchain that it names.
        result = subprocess.run(
            [self.program, *self.version_args],
            cwd="/",
            env=os.environ | {"GOTOOLCHAIN": "local"},
            capture_output=True,
            text=True,
            check=False,
        )
        return parse(result.stdout)


def parse(text: str) -> Version:
    """Returns the first version in `text`, or (), which sorts before every version."""
    found = re.search(r"\d+(\.\d+)*", text)
    return tuple(map(int, found[0].split("."))) if found else ()


def format_version(version: Version) -> str:
    return ".".join(map(str, version)) or "an older one"
