"""A blocking wait is refused if it would stop a task that comes first."""

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing
from functools import partial
from typing import Any

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Program, Run, eventually
from fencelock._scopes import _own_waits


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


WAITS: dict[str, Callable[[fencelock.Client], object]] = {
    "acquire": lambda client: client.lock("a").acquire(),
    "until_commit off": lambda client: client.lock("a", until_commit=False).__enter__(),
    "set": lambda client: client.lock_all(["free", "a"]).acquire(),
    "once": lambda client: client.once("job", "1", lambda: None),
    "campaign": lambda client: client.election("a").campaign(),
    "DistributedLock": lambda client: fencelock.DistributedLock(
        "a", client=client, blocking_timeout=None
    ).acquire(),
}


@pytest.mark.file
@pytest.mark.parametrize("holder", ["task", "thread"])
@pytest.mark.parametrize("wait", WAITS)
def test_a_blocking_wait_in_a_loop_ends_behind_its_own_process(
    client: fencelock.Client, url: str, monkeypatch: pytest.MonkeyPatch, wait: str, holder: str
) -> None:
    monkeypatch.setattr(_own_waits, "BLOCKED_LOOP_LIMIT", 0.05)
    name = "job@1" if wait == "once" else "a"

    async def main() -> None:
        async with await fencelock.aio.connect(url) as locks:
            in_thread = partial(asyncio.to_thread, client.lock(name).acquire)
            lease = await (locks.lock(name).acquire if holder == "task" else in_thread)()
            with pytest.raises(fencelock.AcquireTimeoutError, match="has blocked an event loop"):
                WAITS[wait](client)
            if (released := lease.release()) is not None:
                await released

    asyncio.run(main())


@pytest.mark.file
def test_a_blocking_wait_in_a_loop_has_a_limit_only_behind_its_own_process(
    client: fencelock.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_own_waits, "BLOCKED_LOOP_LIMIT", 0.05)

    async def wait() -> None:
        client.lock("a").acquire().release()

    # A detached lease belongs to no process.
    client.lock("a", ttl=3).acquire().detach(600)
    with ThreadPoolExecutor(1) as pool:
        first = pool.submit(client.lock_all(["free", "a"]).acquire)
        eventually(lambda: client.inspect("a").waiters)
        with pytest.raises(fencelock.AcquireTimeoutError, match="has blocked an event loop"):
            asyncio.run(wait())
        client.force_release("a")
        first.result().release()
        client.lock("a", ttl=0.5).acquire().detach()
        asyncio.run(wait())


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
