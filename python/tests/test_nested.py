"""A caller that waits inside its own scope of a lock gets `WouldDeadlockError`; others wait."""

import asyncio
import pickle
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from contextvars import copy_context
from typing import Any

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Program, Run, eventually

Enter = Callable[[ExitStack, str], object]


def lock(name: str, **options: Any) -> fencelock.Lock:
    return fencelock.connect().lock(name, **options)


def decorated(name: str) -> Callable[[], object]:
    return lock(name)(lambda: None)


def entered(take: Callable[[str], Any]) -> Enter:
    return lambda scope, name: scope.enter_context(take(name))


def acquired(scope: ExitStack, name: str) -> None:
    lock = fencelock.DistributedLock(name)
    lock.acquire()
    scope.callback(lock.release)


SCOPES: dict[str, Enter] = {
    "with a lock": entered(lock),
    "with a lease": entered(lambda name: lock(name).acquire(timeout=HANG_LIMIT)),
    "with a DistributedLock": entered(fencelock.DistributedLock),
    "a DistributedLock": acquired,
}
WAITS: dict[str, Callable[[str], object]] = {
    "acquire": lambda name: lock(name).acquire(),
    "acquire with a timeout": lambda name: lock(name).acquire(timeout=HANG_LIMIT),
    "with": lambda name: lock(name).__enter__(),
    "decorated": lambda name: decorated(name)(),
    "DistributedLock": lambda name: fencelock.DistributedLock(name).acquire(),
}


@pytest.mark.usefixtures("url")
@pytest.mark.parametrize("enter", SCOPES.values(), ids=SCOPES)
def test_wait_inside_ones_own_scope_is_refused(enter: Enter, name: str) -> None:
    with ExitStack() as scope:
        enter(scope, name)
        for wait in WAITS.values():
            with pytest.raises(fencelock.WouldDeadlockError, match=name) as caught:
                wait(name)
            assert caught.value.lock == name
        assert lock(name).try_acquire() is None
        with pytest.raises(fencelock.AcquireTimeoutError):
            lock(name).acquire(timeout=0)
        with lock("another"), fencelock.connect(prefix="other:") as other, other.lock(name):
            pass


@pytest.mark.file
@pytest.mark.usefixtures("url")
def test_wait_is_allowed_if_another_caller_can_release(name: str) -> None:
    def times_out(wait: Callable[..., object]) -> None:
        with pytest.raises(fencelock.AcquireTimeoutError):
            wait(timeout=0.05)

    # Any thread may release a plain lease, or a lock without `thread_local`.
    lease = lock(name).acquire()
    times_out(lock(name).acquire)
    lease.release()
    shared = fencelock.DistributedLock(name, thread_local=False)
    shared.acquire()
    times_out(lock(name).acquire)
    shared.release()
    # The scope belongs to another thread.
    with lock(name) as lease, ThreadPoolExecutor(1) as pool:
        pool.submit(times_out, lock(name).acquire).result(HANG_LIMIT)
        # A web framework's thread enters for one request, and then serves the next.
        lease.release()
        entered = lock(name)
        pool.submit(copy_context().run, entered.__enter__).result(HANG_LIMIT)
        pool.submit(times_out, lock(name).acquire).result(HANG_LIMIT)
        entered.__exit__(None, None, None)
    # The scope's lease is already released, or expires by itself.
    with lock(name) as lease:
        lease.release()
        with lock(name):
            pass
    for options in ({"renew": False}, {"max_hold": 0.2}):
        with pytest.raises(fencelock.LockLostError), lock(name, ttl=0.2, **options):
            lock(name).acquire(timeout=HANG_LIMIT).release()
    with lock(name):
        pass


@pytest.mark.usefixtures("url")
def test_a_thread_that_entered_for_another_request_may_wait(name: str) -> None:
    """A web framework enters and exits on any thread of a pool, without a separate context."""

    @contextmanager
    def dependency() -> Iterator[None]:
        with lock(name):
            yield

    first = dependency()
    with ThreadPoolExecutor(1) as pool, ThreadPoolExecutor(1) as other:
        pool.submit(first.__enter__).result(HANG_LIMIT)
        waiting = pool.submit(lock(name).acquire, HANG_LIMIT)
        other.submit(first.__exit__, None, None, None).result(HANG_LIMIT)
        waiting.result(HANG_LIMIT).release()


FORK = """
import os, sys
import fencelock

lock = fencelock.connect().lock(sys.argv[1])
with lock:
    child = os.fork()
    if child == 0:
        # The parent's scope is not the child's, so this waits.
        with fencelock.connect().lock(sys.argv[1]):
            try:
                lock.acquire()
            except fencelock.WouldDeadlockError:
                print("child", flush=True)
        os._exit(0)
os.waitpid(child, 0)
"""


@pytest.mark.unix("fork")
def test_forked_child_waits_for_its_parent(program: Callable[[str], Program]) -> None:
    assert program(FORK).end() == (0, "child\n")


@pytest.mark.file
@pytest.mark.usefixtures("url")
def test_in_asyncio_a_scope_belongs_to_its_task(run: Run, name: str) -> None:
    async def main() -> None:
        first, second = await fencelock.aio.connect(), await fencelock.aio.connect()
        inner = second.lock(name)

        @inner
        async def decorated() -> None: ...

        async def refused() -> None:
            for wait in (inner.acquire, lambda: inner.acquire(timeout=HANG_LIMIT), decorated):
                with pytest.raises(fencelock.WouldDeadlockError, match=name):
                    await wait()
            with pytest.raises(fencelock.WouldDeadlockError):
                # A blocking acquire is rejected too, as it would stall the loop.
                lock(name).acquire()
            assert await inner.try_acquire() is None

        async with first.lock(name):
            await refused()
            with pytest.raises(fencelock.AcquireTimeoutError):
                # Another task may wait.
                await asyncio.create_task(inner.acquire(timeout=0.05))
        async with first.lock(name).acquire(timeout=HANG_LIMIT):
            await refused()
        async with first.lock(name) as lease:
            await lease.release()
            async with inner:
                pass
        lease = await first.lock(name).acquire()
        with pytest.raises(fencelock.AcquireTimeoutError):
            await inner.acquire(timeout=0.05)
        await lease.release()
        await first.close()
        await second.close()

    run(main())


BLOCKED = """
import asyncio, sys
import fencelock, fencelock.aio

client = fencelock.connect()

async def sync(held):
    with client.lock(sys.argv[1]):
        held.set()
        await asyncio.sleep(0.05)

async def of_thread(held):
    with fencelock.DistributedLock(sys.argv[1]):
        held.set()
        await asyncio.sleep(0.05)

async def aio(held):
    async with fencelock.aio.connect() as other, other.lock(sys.argv[1]):
        held.set()
        await asyncio.sleep(0.05)

async def main():
    for hold in (sync, of_thread, aio):
        held = asyncio.Event()
        holder = asyncio.create_task(hold(held))
        await held.wait()
        for lock in (client.lock(sys.argv[1]), fencelock.DistributedLock(sys.argv[1])):
            try:
                lock.acquire()
            except fencelock.WouldDeadlockError as error:
                print("fencelock.aio" in str(error), flush=True)
        # Another thread may wait.
        waiting = asyncio.to_thread(client.lock(sys.argv[1]).acquire)
        (await waiting).release()
        await holder
        with client.lock(sys.argv[1]):
            pass

asyncio.run(main())
"""


def test_wait_that_blocks_the_loop_of_the_holder_is_refused(
    program: Callable[[str], Program],
) -> None:
    assert program(BLOCKED).end() == (0, "True\n" * 6)


@pytest.mark.usefixtures("url")
def test_a_reader_may_read_again_unless_a_writer_waits(name: str) -> None:
    reading = lock(name, shared=True)
    with ThreadPoolExecutor() as pool:
        with reading, reading:
            writing = pool.submit(lambda: lock(name).acquire(timeout=HANG_LIMIT).release())
            eventually(lambda: fencelock.connect().inspect(name).waiters, "the writer")
            with pytest.raises(fencelock.WouldDeadlockError, match=name):
                reading.acquire()
        writing.result()


@pytest.mark.usefixtures("url")
def test_a_reading_task_may_read_again_unless_a_writer_waits(name: str) -> None:
    async def main() -> None:
        async with await fencelock.aio.connect() as client:
            reading = client.lock(name, shared=True)
            async with reading, reading:
                writing = asyncio.create_task(write(client))
                while not (await client.inspect(name)).waiters:
                    pass
                with pytest.raises(fencelock.WouldDeadlockError, match=name):
                    await reading.acquire()
            await writing

    async def write(client: fencelock.aio.Client) -> None:
        async with client.lock(name):
            pass

    asyncio.run(main())


@pytest.mark.usefixtures("url")
def test_a_deadlock_with_a_timeout_is_also_a_timeout_error(name: str) -> None:
    """The holder may call a helper that catches the timeout, and skips its work."""
    client = fencelock.connect()
    distributed = fencelock.DistributedLock(name)
    with client.lock(name):
        for wait in (client.lock(name).acquire, distributed.acquire, acquire_all(client, name)):
            with pytest.raises(fencelock.AcquireTimeoutError) as caught:
                wait(timeout=HANG_LIMIT)
            assert isinstance(caught.value, fencelock.WouldDeadlockError)
            assert isinstance(caught.value, TimeoutError)
            assert (caught.value.kind, caught.value.lock) == ("would_deadlock", name)
            assert pickle.loads(pickle.dumps(caught.value)).lock == name
        # Without a timeout, the error is no `TimeoutError`.
        with pytest.raises(fencelock.WouldDeadlockError) as endless:
            client.lock(name).acquire()
        assert not isinstance(endless.value, TimeoutError)
    client.close()


def acquire_all(client: fencelock.Client, name: str) -> Any:
    return client.lock_all([client.lock(name), client.lock(f"{name}-2")]).acquire


@pytest.mark.usefixtures("url")
def test_a_deadlock_under_an_asyncio_timeout_is_a_timeout_error(name: str) -> None:
    async def main() -> None:
        async with fencelock.aio.connect() as client:
            lock = client.lock(name)
            async with lock:
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.05), lock.acquire():
                        pytest.fail("not free")
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(lock.acquire(), 0.05)

    asyncio.run(main())
