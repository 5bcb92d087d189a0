"""Parses Prometheus' text format, and checks it with promtool."""

import contextlib
import subprocess
from collections.abc import Iterator
from pathlib import Path

from shell import HANG_LIMIT, PROGRAM


def samples(text: str) -> dict[str, float]:
    """Maps each series, as it is written, to its value."""
    lines = [line.rsplit(" ", 1) for line in text.splitlines() if not line.startswith("#")]
    found = {series: float(value) for series, value in lines}
    assert len(found) == len(lines), "a series comes twice"
    return found


def lint(text: str) -> None:
    command = ["promtool", "check", "metrics"]
    done = subprocess.run(command, input=text, capture_output=True, text=True, timeout=HANG_LIMIT)
    assert (done.returncode, done.stdout + done.stderr) == (0, "")


@contextlib.contextmanager
def server(*arguments: str) -> Iterator[str]:
    """Starts a private server, by default a Redis, and yields its URL."""
    command = [str(Path(PROGRAM).with_name("fencelock-testserver")), *arguments]
    # A server may outlive the working folder of the test that has started it.
    folder = Path(PROGRAM).parent
    with subprocess.Popen(
        command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as it:
        assert it.stdout
        yield it.stdout.readline().strip()
