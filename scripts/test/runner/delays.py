"""Delays the threads of a suite's processes at random, to expose tests that depend on timing."""

from __future__ import annotations

import argparse
import contextlib
import re
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from steps import ROOT, Step
from suites import with_variables


@dataclass(frozen=True)
class Delays:
    """One in `one_in` system calls is followed by a sleep of up to `longest_ms`."""

    one_in: int
    longest_ms: int

    @classmethod
    def parse(cls, text: str) -> Delays:
        """Parses the value of `--delays`."""
        if sys.platform != "linux":
            raise argparse.ArgumentTypeError("delays need Linux")
        found = re.fullmatch(r"([1-9][0-9]{0,5})(?::([1-9][0-9]{0,5}))?", text)
        if not found:
            raise argparse.ArgumentTypeError(f"{text} is not N or N:MS, each from 1 to 999999")
        return cls(int(found[1]), int(found[2] or 10))

    @contextlib.contextmanager
    def injected(self, steps: Sequence[Step]) -> Iterator[list[Step]]:
        """Yields the steps, with these delays in each suite. Builds run at full speed."""
        # LD_PRELOAD can't name a checkout with a space in its path.
        with tempfile.TemporaryDirectory(prefix="fencelock-delays-") as folder:
            library = Path(folder, "delays.so")
            source = ROOT / "conformance/testserver/src/delays.c"
            command = ["cc", "-shared", "-fPIC", "-O1", "-o", str(library), str(source), "-ldl"]
            command += [f"-DONE_IN={self.one_in}", f"-DLONGEST_MS={self.longest_ms}"]
            subprocess.run(command, check=True)
            # Some tests start processes as another user.
            for path in (library.parent, library):
                path.chmod(0o755)
            preload = f'LD_PRELOAD={shlex.quote(str(library))}"${{LD_PRELOAD:+ $LD_PRELOAD}}"'
            yield [with_variables(step, preload) if step.framework else step for step in steps]
