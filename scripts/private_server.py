"""Starts a private server on a free port of 127.0.0.1, which exits with the calling program."""

from __future__ import annotations

import contextlib
import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))


def cargo_build(*arguments: str) -> None:
    subprocess.run(["cargo", "build", "--locked", "--quiet", *arguments], cwd=ROOT, check=True)


@contextlib.contextmanager
def private_server(profile: str, *arguments: str) -> Iterator[str]:
    """Yields the URL of a Redis, or of the server that `arguments` name, such as `zookeeper`.

    `profile` is cargo's folder: debug or release.
    """
    # The helper stops its server when its stdin closes, which also happens if we are killed.
    process = subprocess.Popen(
        [TARGET / profile / "fencelock-testserver", *arguments],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        # Keep Ctrl-C away from the server, which must outlive its clients.
        start_new_session=True,
    )
    assert process.stdin and process.stdout
    try:
        url = process.stdout.readline().strip()
        if not url:
            raise SystemExit("error: the private server did not start")
        yield url
    finally:
        process.stdin.close()
        process.wait(timeout=30)
        process.stdout.close()
