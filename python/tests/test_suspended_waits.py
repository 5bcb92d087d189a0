"""A blocking wait is refused if it would stop a task that comes first."""

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from typing import Any

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Program, Run, eventually


@asynccontextmanager
async def waiting_task(url: str, name: str, **options: Any) -> AsyncIterator[None]:
    """Queues a task for a lock that is taken. The task must get the lock after the block."""
    async with fencelock.aio.connect(url) as client:

        async def take() -> None:
            async with client.lock(name, **options):
                pass

        task = asyncio.create_task(take())
        async with asyncio.timeout(HANG_LIMIT):
            while not (await client.inspect(name)).waiters:
                assert not task.done()
        yield
        await asyncio.wait_for(task, HANG_LIMIT)


@pytest.mark.parametrize(("task_reads", "call_reads"), [(0, 0), (0, 1), (1, 0)])
def test_a_blocking_wait_behind_a_task_of_its_thread_is_refused(
    run: Run, client: fencelock.Client, url: str, name: str, task_reads: int, call_reads: int
) -> None:
    blocking = client.lock(name, shared=bool(call_reads))

    async def main() -> None:
        held = client.lock(name).acquire()
        async with waiting_task(url, name, shared=bool(task_reads)):
            held.release()
            with pytest.raises(fencelock.WouldDeadlockError, match="event loop waits for it"):
                blocking.acquire(timeout=1)
        # The task's wait has ended, so the next blocking wait is an ordinary one.
        expiring = client.lock(name, ttl=0.5, renew=False).acquire()
        blocking.acquire(timeout=HANG_LIMIT).release()
        assert not expiring.is_held()

    run(main())


def test_a_blocking_wait_takes_a_lock_that_a_task_has_given_up_on(
    client: fencelock.Client, url: str, name: str
) -> None:
    async def main() -> None:
        held = client.lock(name).acquire()
        async with fencelock.aio.connect(url) as other:
            task = asyncio.ensure_future(other.lock(name).acquire(timeout=1))
            while not (client.inspect(name).waiters or task.done()):
                await asyncio.sleep(0)
            # This blocks the loop, so the task does not learn that its wait has ended.
            eventually(lambda: not client.inspect(name).waiters, "the task's timeout")
            held.release()
            client.lock(name).acquire(timeout=HANG_LIMIT).release()
            with pytest.raises(fencelock.AcquireTimeoutError):
                await task

    asyncio.run(main())


def test_a_blocking_reader_waits_beside_a_reading_task(
    client: fencelock.Client, url: str, name: str
) -> None:
    async def main() -> None:
        held = client.lock(name).acquire()

        def release_for_both() -> None:
            eventually(lambda: client.inspect(name).waiters == 2, "the blocking wait")
            held.release()

        async with waiting_task(url, name, shared=True):
            releasing = asyncio.get_running_loop().run_in_executor(None, release_for_both)
            client.lock(name, shared=True).acquire(timeout=HANG_LIMIT).release()
            await releasing

    asyncio.run(main())


def test_a_blocking_wait_passes_a_task_whose_loop_runs_in_another_thread(
    client: fencelock.Client, url: str, name: str
) -> None:
    held, waiting = client.lock(name).acquire(), waiting_task(url, name)

    async def release_for_both() -> None:
        await asyncio.to_thread(eventually, lambda: client.inspect(name).waiters == 2)
        held.release()
        await waiting.__aexit__(None, None, None)

    with closing(asyncio.new_event_loop()) as loop, ThreadPoolExecutor(1) as pool:
        loop.run_until_complete(waiting.__aenter__())
        moved = pool.submit(loop.run_until_complete, release_for_both())
        client.lock(name).acquire(timeout=HANG_LIMIT).release()
        moved.result()


STOPPED_LOOP = """
import asyncio, os, sys
import fencelock, fencelock.aio

lock = fencelock.connect().lock(sys.argv[1])
held = lock.acquire()

async def start_waiter():
    client = await fencelock.aio.connect()
    task = asyncio.ensure_future(client.lock(lock.name).acquire())
    while not (await client.inspect(lock.name)).waiters:
        pass
    return task

def block():
    try:
        lock.acquire(timeout=3)
    except fencelock.FencelockError as error:
        print(type(error).__name__, flush=True)

async def block_another_loop():
    block()

loop = asyncio.new_event_loop()
task = loop.run_until_complete(start_waiter())
block()
if (child := os.fork()) == 0:
    block()
    os._exit(0)
os.waitpid(child, 0)
loop.close()
asyncio.run(block_another_loop())
os._exit(0)
"""


@pytest.mark.server
@pytest.mark.unix("fork")
def test_a_task_of_a_stopped_loop_counts_except_in_a_forked_child_and_after_the_close(
    program: Callable[[str], Program],
) -> None:
    errors = "WouldDeadlockTimeoutError\nAcquireTimeoutError\nAcquireTimeoutError\n"
    assert program(STOPPED_LOOP).end() == (0, errors)


SIGNAL_IN_TRIO = """
import signal, sys, threading, trio
import fencelock, fencelock.aio

client = fencelock.connect()
lock = client.lock(sys.argv[1])
held = lock.acquire()

def handle(*_):
    try:
        lock.acquire(timeout=3)
    except fencelock.FencelockError as error:
        print(type(error).__name__, flush=True)
    held.release()

def interrupt_the_wait():
    while not client.inspect(lock.name).waiters:
        pass
    signal.pthread_kill(threading.main_thread().ident, signal.SIGALRM)

async def main():
    async with fencelock.aio.connect() as other, other.lock(lock.name):
        pass

signal.signal(signal.SIGALRM, handle)
threading.Thread(target=interrupt_the_wait).start()
trio.run(main)
"""


@pytest.mark.ci
@pytest.mark.server
@pytest.mark.unix("signals")
def test_a_signal_handler_does_not_wait_behind_a_task_of_trio(
    program: Callable[[str], Program],
) -> None:
    assert program(SIGNAL_IN_TRIO).end() == (0, "WouldDeadlockTimeoutError\n")
