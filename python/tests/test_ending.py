"""The main thread ends, and others go on: they keep their locks, and no wait keeps the program."""

from __future__ import annotations

import signal
import time
from collections.abc import Callable
from multiprocessing import get_all_start_methods

import pytest

import fencelock
from conftest import LIMIT, Program, eventually

BEGIN = """
import asyncio, signal, sys, threading, time
from concurrent.futures import ThreadPoolExecutor
import fencelock, fencelock.aio

client = fencelock.connect()
lock = client.lock(sys.argv[1], ttl=60)

def work(lock=lock):
    try:
        with lock:
            print("worked", flush=True)
    except fencelock.FencelockError as error:
        print(type(error).__name__, error, flush=True)
"""

LEFT_BY = {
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
    return await (await fencelock.aio.connect()).lock(sys.argv[1], ttl=60).acquire()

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
    "beside an idle daemon thread": """
fencelock._ending.DAEMON_GRACE = 0.5
threading.Thread(target=threading.Event().wait, daemon=True).start()
lease = lock.acquire()
threading.Thread(target=work).start()
""",
}


@pytest.mark.parametrize("waits", LEFT_BY)
def test_wait_for_the_lock_of_an_ended_thread_fails(
    program: Callable[[str], Program], client: fencelock.Client, name: str, waits: str
) -> None:
    code, output = program(BEGIN + LEFT_BY[waits]).end()
    assert (code, output.count("\n")) == (0, 1), output
    assert output.startswith(f"WouldDeadlockError lock {name!r}: "), output
    assert client.inspect(name).holder is None


AFTER_THE_FAILURE = """
lease = lock.acquire()

def recover():
    work()
    print("held", lease.is_held(), flush=True)
    lease.release()
    work()

threading.Thread(target=recover).start()
"""


def test_failed_wait_leaves_the_lease_and_the_client_as_they_are(
    program: Callable[[str], Program],
) -> None:
    code, output = program(BEGIN + AFTER_THE_FAILURE).end()
    assert (code, output.splitlines()[1:]) == (0, ["held True", "worked"]), output


ENDS_BY_ITSELF = {
    "a lease without renewal": "lease = client.lock(sys.argv[1], ttl=1, renew=False).acquire()",
    "a lease with max_hold": "lease = client.lock(sys.argv[1], max_hold=1).acquire()",
}


@pytest.mark.parametrize("lease", ENDS_BY_ITSELF)
def test_wait_for_a_lease_that_ends_by_itself_goes_on(
    program: Callable[[str], Program], lease: str
) -> None:
    code = f"{BEGIN}{ENDS_BY_ITSELF[lease]}\nthreading.Thread(target=work).start()"
    assert program(code).end() == (0, "worked\n")


ONE_SLOT = """
slots = client.lock(sys.argv[1], slots=2)
lease = slots.acquire()
threading.Thread(target=work, args=[slots]).start()
"""


def test_wait_for_the_slot_of_another_process_goes_on(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    with client.lock(name, slots=2):
        going_on = program(BEGIN + ONE_SLOT)
        eventually(lambda: client.inspect(name).waiters == 1, "the waiter")
        # The wait is checked several times meanwhile.
        time.sleep(1)
    assert going_on.end() == (0, "worked\n")


STORED_DEEP = """
state = {"a": {"b": {"c": {"d": {"e": [lock.acquire()]}}}}}

def keep():
    sys.stdin.readline()
    print("held", state["a"]["b"]["c"]["d"]["e"][0].is_held(), flush=True)
    state["a"]["b"]["c"]["d"]["e"][0].release()

threading.Thread(target=keep, daemon=True).start()
threading.Thread(target=work).start()
"""


def test_lease_of_a_daemon_thread_is_kept_wherever_it_is_stored(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    going_on = program(BEGIN + STORED_DEEP)
    eventually(lambda: client.inspect(name).waiters == 1, "the waiter")
    # The wait is checked several times meanwhile.
    time.sleep(2)
    output = going_on.process.communicate("\n", timeout=LIMIT)[0]
    assert output == "held True\nworked\n", "[broken promise] released under a working thread"


JOINED = """
import logging
logging.basicConfig(stream=sys.stdout, format="%(message)s")
fencelock._ending.DAEMON_GRACE = 0.2
lease = lock.acquire()
threading.Thread(target=work).start()
threading.Thread(target=lambda: (sys.stdin.readline(), lease.release())).start()
"""


def test_wait_beside_a_running_thread_is_logged(
    program: Callable[[str], Program], name: str
) -> None:
    going_on = program(BEGIN + JOINED)
    assert going_on.line().startswith(f"lock {name!r}: a thread waits for it")
    assert going_on.process.communicate("\n", timeout=LIMIT)[0] == "worked\n"


GOES_ON = """
lease = lock.acquire()

def keep():
    # Under the lease of the main thread, which has passed it on.
    sys.stdin.readline()
    print("held", lease.is_held(), flush=True)
    lease.release()

threading.Thread(target=keep).start()
threading.Thread(target=work).start()
"""


def test_what_threads_work_under_is_kept(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    going_on = program(BEGIN + GOES_ON)
    eventually(lambda: client.inspect(name).waiters == 1, "the waiter")
    # Some looks at who waits.
    time.sleep(1.5)
    assert going_on.process.communicate("\n", timeout=LIMIT)[0] == "held True\nworked\n"


PASSED_ON = {
    "to a thread that waits for another lock": """
def keep(lease):
    with client.lock(sys.argv[1] + "-2"):
        print("held", lease.is_held(), flush=True)
    lease.release()

threading.Thread(target=keep, args=[lock.acquire()]).start()
""",
    "to a daemon thread": """
def keep(order):
    with client.lock(sys.argv[1] + "-2"):
        print("held", order.lease.is_held(), flush=True)
    order.lease.release()

order = threading.Event()
order.lease = lock.acquire()
threading.Thread(target=keep, args=[order], daemon=True).start()
del order
""",
}


@pytest.mark.parametrize("to", PASSED_ON)
def test_what_was_passed_on_is_kept(
    program: Callable[[str], Program], client: fencelock.Client, name: str, to: str
) -> None:
    with client.lock(f"{name}-2"):
        going_on = program(BEGIN + PASSED_ON[to] + "threading.Thread(target=work).start()")
        eventually(lambda: client.inspect(name).waiters == 1, "the waiter")
        # Some looks at who waits.
        time.sleep(1.5)
    assert going_on.end() == (0, "held True\nworked\n")


INTERRUPTED = """
ThreadPoolExecutor().submit(work)
threading.Thread(target=work).start()
with client.lock(sys.argv[1] + "-own"):
    time.sleep(60)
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
    started.lease = fencelock.connect().lock(name + "-left", ttl=60).acquire()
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
