"""portalocker's Lock at its defaults, but without a timeout. Each acquire opens the file, and polls
with flock."""

import functools
import sys
from pathlib import Path

from portalocker import Lock
from py_serve import serve

# portalocker's default sleep between two attempts.
POLL_MS = 250


def main() -> None:
    folder = Path(sys.argv[1].removeprefix("file:")).parent

    def fresh(name: str) -> None:
        with Lock(f"{folder}/{name}.portalocker"):
            pass

    @functools.cache
    def described(name: str) -> Lock:
        return Lock(folder / f"{name}.portalocker", timeout=3600)

    def acquire(name: str) -> Lock:
        lock = described(name)
        lock.acquire()
        return lock

    def release(lock: Lock) -> None:
        lock.release()

    # Its Lock has one open file, not one for each thread.
    serve("portalocker", acquire, release, POLL_MS, threads=False, fresh=fresh)


main()
