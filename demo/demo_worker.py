"""One Python process of `make demo`; demo_worker.rs is the same in Rust.

Arguments: LOCK FILE ROUNDS [STALL]; the server is FENCELOCK_URL. demo_worker.rs describes the
output.
"""

import os
import sys
import time
from pathlib import Path

from fencelock import DistributedLock

# The pause between read and write: long enough to lose increments if the lock failed.
PAUSE_S = 0.003
TTL_S = 1


def now_ns() -> int:
    """Reads the Rust worker's clock. On macOS, `time.monotonic` is another, which omits sleep."""
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)


def write(file: Path, number: int) -> None:
    """Writes atomically by renaming, so that a killed process leaves the old or the new number."""
    draft = file.with_suffix(f".{os.getpid()}")
    draft.write_text(f"{number}\n")
    draft.rename(file)


def main() -> None:
    name, file, rounds = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])
    stall = int(sys.argv[4]) if len(sys.argv) > 4 else None
    lock = DistributedLock(name, ttl=TTL_S)
    print("ready", flush=True)
    sys.stdin.readline()
    for number_of_round in range(1, rounds + 1):
        requested_at = now_ns()
        lock.acquire()
        assert lock.lease
        print("got", requested_at, now_ns(), lock.lease.fence, flush=True)
        number = int(file.read_text()) + 1
        time.sleep(60 if number_of_round == stall else PAUSE_S)
        write(file, number)
        print("done", now_ns(), number, flush=True)
        lock.release()


main()
