"""After the main thread ends, other threads keep their locks, and no wait blocks the exit."""

import signal
import sys
import time
from collections.abc import Callable
from multiprocessing import get_all_start_methods
from pathlib import Path

import pytest

import fencelock
from conftest import HANG_LIMIT, Program, eventually

pytestmark = pytest.mark.ci

BEGIN = """
import asyncio, signal, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
import fencelock, fencelock.aio

fencelock._process._ending.WAIT_LIMIT = 0.2
client = fencelock.connect()
lock = client.lock(sys.argv[1], ttl=600)

def work(lock=lock):
    try:
        with lock:
            print("worked", flush=True)
    except fencelock.FencelockError as error:
        print(type(error).__name__, error, flush=True)

async def awork():
    try:
        async with fencelock.aio.connect(lazy=True).lock(sys.argv[1]):
            print("worked", flush=True)
    except fencelock.FencelockError as error:
        print(type(error).__name__, error, flush=True)

def beside(function, *args, daemon=False):
    thread = threading.Thread(target=function, args=args, daemon=daemon)
    thread.start()
    return thread

def joining(function, daemon=False):
    beside(function, daemon=daemon).join()
"""

DEADLOCKED_WAITERS = {
    "a thread of a pool": "lease = lock.acquire(); ThreadPoolExecutor().submit(work)",
    "a thread": "lease = lock.acquire(); threading.Thread(target=work).start()",
    "one of several locks": """
lease = lock.acquire()
both = client.lock_all([client.lock(sys.argv[1] + "-2"), lock])
threading.Thread(target=work, args=[both]).start()
""",
    "one of several locks, with spans": """
fencelock.otel.instrument()
lease = lock.acquire()
both = client.lock_all([client.lock(sys.argv[1] + "-2"), lock])
threading.Thread(target=work, args=[both]).start()
""",
    "a thread of a pool, after another one": """
with ThreadPoolExecutor() as first:
    lease = first.submit(lock.acquire).result()
ThreadPoolExecutor().submit(work)
""",
    "a thread, after a task": """
async def main():
    return await (await fencelock.aio.connect()).lock(sys.argv[1], ttl=600).acquire()

lease = asyncio.run(main())
threading.Thread(target=work).start()
""",
    "a writer, behind a reader": """
lease = client.lock(sys.argv[1], shared=True).acquire()
threading.Thread(target=work).start()
""",
    "every slot": """
slots = client.lock(sys.argv[1], slots=2)
leases = slots.acquire(), slots.acquire()
threading.Thread(target=work, args=[slots]).start()
""",
    "a daemon thread that another one joins": """
lease = lock.acquire()
beside(joining, work, True)
""",
    "beside a thread that keeps running": """
lease = lock.acquire()
waiter = beside(work)
beside(lambda: [waiter.join(0.01) for _ in iter(waiter.is_alive, False)])
""",
    "an exit handler": "import atexit; lease = lock.acquire(); atexit.register(work)",
    "a task of an exit handler": """
import atexit
lease = lock.acquire()
atexit.register(lambda: asyncio.run(awork()))
""",
    "a task": "lease = lock.acquire(); beside(asyncio.run, awork())",
    "a task of trio": "import trio; lease = lock.acquire(); beside(trio.run, awork)",
    "a task of uvloop": """
import uvloop
lease = lock.acquire()
beside(uvloop.run, awork())
""",
}


@pytest.mark.server
@pytest.mark.parametrize("waits", DEADLOCKED_WAITERS)
def test_wait_for_the_lock_of_an_ended_thread_fails(
    program: Callable[[str], Program], name: str, waits: str
) -> None:
    if sys.platform != "linux" and "uvloop" in waits:
        pytest.skip("the loop is only installed on Linux")
    code, output = program(BEGIN + DEADLOCKED_WAITERS[waits]).end()
    assert (code, output.count("\n")) == (0, 1), output
    assert output.startswith(f"WouldDeadlockError lock {name!r}: "), output


DROP_INS = """
import os, tempfile, redis, redis.asyncio, fencelock.filelock
URL, path = os.environ["FENCELOCK_URL"], os.path.join({folder!r}, "a.lock")
os.environ["FENCELOCK_URL"] = "file:" + path + ".db"

def report(function, *args):
    try:
        function(*args)
    except Exception as error:
        print(type(error).__name__, "from exiting" in str(error), flush=True)

def renewed(library=redis, kind=fencelock.redis):
    return kind.Lock(library.from_url(URL), sys.argv[1], renew=True)
"""

IN_DROP_IN = {
    "redis-py": ("renewed().acquire(); beside(report, renewed().acquire)", "LockError"),
    "redis-py's asyncio": (
        """
renewed().acquire()
beside(report, asyncio.run, renewed(redis.asyncio, fencelock.redis.asyncio).acquire())
""",
        "LockError",
    ),
    "FileLock": (
        """
held = fencelock.filelock.FileLock(path).acquire()
beside(report, fencelock.filelock.FileLock(path).acquire)
""",
        "WouldDeadlockError",
    ),
    "AsyncFileLock": (
        """
held = fencelock.filelock.FileLock(path).acquire()
beside(report, asyncio.run, fencelock.filelock.AsyncFileLock(path).acquire())
""",
        "WouldDeadlockError",
    ),
}


@pytest.mark.server
@pytest.mark.parametrize("waits", IN_DROP_IN)
def test_wait_in_a_drop_in_fails(
    program: Callable[[str], Program], tmp_path: Path, waits: str
) -> None:
    code, error = IN_DROP_IN[waits]
    begin = BEGIN + DROP_INS.format(folder=str(tmp_path))
    assert program(begin + code).end() == (0, f"{error} True\n")


IN_A_CHAIN = """
lease, inner = lock.acquire(), client.lock(sys.argv[1] + "-2")
has_inner = threading.Event()
beside(inner(lambda: (has_inner.set(), work())))
has_inner.wait()
beside(work, inner)
"""


def test_wait_behind_a_failed_one_succeeds(program: Callable[[str], Program]) -> None:
    code, output = program(BEGIN + IN_A_CHAIN).end()
    assert (code, output.split()[0], output.split()[-1]) == (0, "WouldDeadlockError", "worked")


AFTER_THE_FAILURE = """
lease = lock.acquire()

def recover():
    work()
    print("held", lease.is_held(), flush=True)
    lease.release()
    work()

threading.Thread(target=recover).start()
"""


def test_failed_wait_leaves_the_lease_and_the_client_usable(
    program: Callable[[str], Program],
) -> None:
    code, output = program(BEGIN + AFTER_THE_FAILURE).end()
    assert (code, output.splitlines()[1:]) == (0, ["held True", "worked"]), output


EXPIRING_LEASES = {
    "a lease without renewal": "lease = client.lock(sys.argv[1], ttl=1, renew=False).acquire()",
    "a lease with max_hold": "lease = client.lock(sys.argv[1], max_hold=1).acquire()",
}


@pytest.mark.parametrize("lease", EXPIRING_LEASES)
def test_wait_for_an_expiring_lease_continues(
    program: Callable[[str], Program], lease: str
) -> None:
    code = f"{BEGIN}{EXPIRING_LEASES[lease]}\nthreading.Thread(target=work).start()"
    assert program(code).end() == (0, "worked\n")


ONE_SLOT = """
slots = client.lock(sys.argv[1], slots=2)
lease = slots.acquire()
threading.Thread(target=work, args=[slots]).start()
"""


def test_wait_for_the_slot_of_another_process_continues(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    with client.lock(name, slots=2):
        running = program(BEGIN + ONE_SLOT)
        eventually(lambda: client.inspect(name).waiters == 1, "the waiter")
        # Give the wait time for several checks.
        time.sleep(1)
    assert running.end() == (0, "worked\n")


IN_USE_BY_A_THREAD = """
fencelock._process._ending.WAIT_LIMIT = 600
lease = lock.acquire()

def keep():
    # This thread works under the lease that the main thread acquired.
    sys.stdin.readline()
    print("held", lease.is_held(), flush=True)
    lease.release()

threading.Thread(target=keep).start()
threading.Thread(target=work).start()
"""


def test_lease_in_use_by_another_thread_is_kept(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    running = program(BEGIN + IN_USE_BY_A_THREAD)
    eventually(lambda: client.inspect(name).waiters == 1, "the waiter")
    # Give the wait time for several checks.
    time.sleep(1.5)
    assert running.process.communicate("\n", timeout=HANG_LIMIT)[0] == "held True\nworked\n"


HELD_BY_A_RUNNING_THREAD = """
def keep():
    with lock:
        beside(work)
        sys.stdin.readline()

beside(keep)
"""


def test_wait_behind_a_running_thread_has_no_limit(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    running = program(BEGIN + HELD_BY_A_RUNNING_THREAD)
    eventually(lambda: client.inspect(name).waiters == 1, "the waiter")
    # Give the wait time for several checks.
    time.sleep(1)
    assert running.process.communicate("\n", timeout=HANG_LIMIT)[0] == "worked\n"


INTERRUPTED = """
ThreadPoolExecutor().submit(work)
threading.Thread(target=work).start()
with client.lock(sys.argv[1] + "-own"):
    time.sleep(600)
"""


@pytest.mark.unix("signals")
def test_ctrl_c_ends_the_waits_of_all_threads(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    with client.lock(name):
        waiting = program(BEGIN + INTERRUPTED)
        eventually(lambda: client.inspect(name).waiters == 2, "the waiters")
        eventually(lambda: client.inspect(f"{name}-own").holder, "the main thread")
        waiting.process.send_signal(signal.SIGINT)
        code, output = waiting.end()
        assert code == -signal.SIGINT
        assert "ClosedError" in output
        assert "worked" not in output
        assert client.inspect(name).waiters == 0


WORKER = """
import multiprocessing, sys, threading, time
import fencelock

def work(name):
    with fencelock.connect().lock(name) as lease:
        started.set()
        time.sleep(0.3)
        lease.check()
    with fencelock.connect().lock(name):
        print("worked", flush=True)

started = threading.Event()

def main(name):
    # The client keeps this lock for its next caller, until the worker's exit releases it.
    started.lock = fencelock.connect().lock(name + "-left", ttl=600, linger=1)
    started.lock.acquire().release()
    threading.Thread(target=work, args=[name]).start()
    started.wait()

if __name__ == "__main__":
    worker = multiprocessing.get_context("{method}").Process(target=main, args=[sys.argv[1]])
    worker.start()
    worker.join()
    print(worker.exitcode, flush=True)
    assert fencelock.connect().lock(sys.argv[1] + "-left").try_acquire().release() is None
"""


@pytest.mark.parametrize("method", get_all_start_methods())
def test_threads_of_a_worker_keep_their_locks(
    program: Callable[[str], Program], method: str
) -> None:
    assert program(WORKER.format(method=method)).end() == (0, "worked\n0\n")
