"""The interpreter exits repeatedly and in every way, and never hangs or aborts."""

import signal
import subprocess
import sys
from pathlib import Path

import pytest
import redis

from conftest import FORK_IS_MEANT, HANG_LIMIT, LONG, PRELUDE

pytestmark = pytest.mark.unix("fork")

# Rounds for each way to exit.
ROUNDS = 40 if LONG else 1

BUSY = """
import contextlib, os, signal, sys, threading
import fencelock

# SIGINT is inherited as ignored if the tests run in the background.
signal.signal(signal.SIGINT, signal.default_int_handler)
name = sys.argv[1]
client = fencelock.connect()
leases = [client.lock(f"{name}-{number}", ttl=600).acquire() for number in range(3)]
leases[0].on_lost(lambda lease: None)
many = [fencelock.connect() for _ in range(2)]
leases += [one.lock(f"{name}-{one.server}-{id(one)}", ttl=600).acquire() for one in many]

def wait(timeout=None):
    # A short wait for a slow server ends in a `ConnectionError`.
    with contextlib.suppress(fencelock.ClosedError, TimeoutError, ConnectionError):
        client.lock(f"{name}-0").acquire(timeout)

def pairs(count):
    lock = client.lock(f"{name}-pairs", ttl=600)
    # If the exit comes between acquire and release, the lease is lost.
    with contextlib.suppress(fencelock.ClosedError, fencelock.LockLostError):
        for _ in range(count):
            lock.acquire().release()

def interrupt_the_wait():
    while client.inspect(f"{name}-0").waiters < 3:
        pass
    os.kill(os.getpid(), signal.SIGINT)

def start(work, *args, daemon=True):
    thread = threading.Thread(target=work, args=args, daemon=daemon)
    thread.start()
    return thread

start(threading.Event().wait)
for _ in range(2):
    start(wait)
    start(pairs, 10**9)
while client.inspect(f"{name}-0").waiters < 2:
    pass
"""

WAYS = {
    "end": ("", 0),
    "exit": ("sys.exit(3)", 3),
    "raise": ("raise RuntimeError('meant')", 1),
    "os._exit": ("os._exit(4)", 4),
    "exit in a thread": ("start(sys.exit, 5).join()", 0),
    "os._exit in a thread": ("start(os._exit, 6); wait()", 6),
    "threads that go on": (
        "start(pairs, 300 if LONG else 30, daemon=False); start(wait, 0.2, daemon=False)",
        0,
    ),
    "Ctrl-C": ("start(interrupt_the_wait); wait()", -signal.SIGINT),
    "termination": ("start(os.kill, os.getpid(), signal.SIGTERM); wait()", -signal.SIGTERM),
    "a child": (
        "pid = os.fork()\nif pid: assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0",
        0,
    ),
}
STDERR_ENDINGS = {"raise": "RuntimeError: meant\n", "Ctrl-C": "KeyboardInterrupt\n"}
"""The expected end of standard error, for the ways that write to it."""


@pytest.mark.parametrize("way", WAYS)
def test_exit_never_hangs_or_aborts(url: str, raw: redis.Redis, tmp_path: Path, way: str) -> None:
    leave, expected = WAYS[way]
    path = tmp_path / "busy.py"
    path.write_text(PRELUDE + BUSY + leave)
    for number in range(ROUNDS):
        name = f"exit-{way}-{number}"
        # A hang fails through the timeout.
        ended = subprocess.run(
            [sys.executable, "-X", "faulthandler", "-W", FORK_IS_MEANT, str(path), name],
            capture_output=True,
            text=True,
            timeout=HANG_LIMIT,
            check=False,
        )
        assert ended.returncode == expected, ended.stderr
        assert "Fatal" not in ended.stderr
        assert "panicked" not in ended.stderr
        if way in STDERR_ENDINGS:
            assert ended.stderr.endswith(STDERR_ENDINGS[way])
        else:
            assert ended.stderr == ""
        assert raw.exists(f"{name}-0"), "daemon threads could still work under this lease"
