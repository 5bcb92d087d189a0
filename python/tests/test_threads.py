"""Threads that run in parallel. Most of these races can only occur in free-threaded Python."""

import subprocess
import sys
from collections.abc import Callable

import pytest

from conftest import LONG, Program

BEGIN = f"""
import asyncio, contextlib, contextvars, sys, threading
from concurrent.futures import ThreadPoolExecutor
import fencelock, fencelock.aio

THREADS, ROUNDS = 6, {500 if LONG else 50}
client = fencelock.connect("memory:")

def together(work):
    with ThreadPoolExecutor(THREADS) as pool:
        return sum(pool.map(work, range(THREADS)))
"""

RACES = {
    "one holder at a time": """
count, locks = 0, [client.lock("a", linger=0.01), fencelock.DistributedLock("a", client=client)]

def work(number):
    global count
    for _ in range(ROUNDS):
        with locks[number % 2]:
            count += 1
    return ROUNDS

assert together(work) == count
""",
    "each leaves its own scope of one object": """
lock = client.lock("a", shared=True)

class Reader:
    def begin(self):
        self.lease = lock.__enter__()

    def end(self):
        lock.__exit__(None, None, None)

def work(_):
    for _ in range(ROUNDS):
        with lock as lease, contextlib.ExitStack() as stack:
            other = stack.enter_context(lock)
            reader = Reader()
            reader.begin()
            reader.end()
            assert lease.is_held() and other.is_held() and not reader.lease.is_held()
        assert not lease.is_held() and not other.is_held()
    return 0

together(work)
assert not client.inspect("a").holders
""",
    "each thread has an event loop": """
count = 0
lock = asyncio.run(fencelock.aio.connect("memory:")).lock("a")

async def work():
    global count
    for _ in range(ROUNDS):
        async with lock:
            count += 1
    return ROUNDS

assert together(lambda _: asyncio.run(work())) == count
""",
    "every callback of one lease runs": """
told, all_there = threading.Semaphore(0), threading.Barrier(THREADS)
leases = [client.lock(str(number)).acquire() for number in range(ROUNDS)]

def work(_):
    all_there.wait()
    for lease in leases:
        lease.on_lost(lambda _: told.release())
    return ROUNDS

expected = together(work)
for lease in leases:
    client.force_release(lease.name)
assert all(told.acquire(timeout=HANG_LIMIT) for _ in range(expected))
""",
    "every acquire is measured once": """
counted = []

def hear(taken):
    counted.extend(one.values[0] for one in taken if one.name == "fencelock.acquires")

def work(number):
    for round in range(ROUNDS):
        with client.lock(str(number)):
            if round % 10 == 0:
                fencelock.measurements.subscribe(len)()
    return ROUNDS

unsubscribe = fencelock.measurements.subscribe(hear)
expected = together(work)
unsubscribe()
assert sum(counted) == expected
""",
}


@pytest.mark.ci
@pytest.mark.file
@pytest.mark.parametrize("race", RACES)
def test_parallel_threads_do_not_race(program: Callable[[str], Program], race: str) -> None:
    assert program(BEGIN + RACES[race]).end() == (0, "")


CONTEXT = """
import contextvars, queue
import fencelock

request, seen = contextvars.ContextVar("request", default=None), queue.Queue()
request.set("the first")
client = fencelock.connect()
lease = client.lock("a", on_lost=lambda _: seen.put(request.get())).acquire()
client.force_release("a")
print(seen.get())
"""


@pytest.mark.file
def test_callbacks_lack_the_context_of_the_first_caller(program: Callable[[str], Program]) -> None:
    assert program(CONTEXT).end() == (0, "None\n")


def test_the_import_does_not_enable_the_gil() -> None:
    code = """
import sys
before = sys._is_gil_enabled()
import fencelock, fencelock.aio
assert sys._is_gil_enabled() == before
"""
    subprocess.run([sys.executable, "-W", "error", "-c", code], check=True)
