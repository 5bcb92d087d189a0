"""Deadlock detection when threads and contexts are reused by successive tasks."""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from typing import Any

import pytest
from asgiref.sync import async_to_sync, sync_to_async

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, eventually

pytestmark = pytest.mark.usefixtures("url")


def lock(name: str) -> fencelock.Lock:
    return fencelock.connect().lock(name)


@pytest.mark.file
def test_a_wait_that_blocks_its_own_release_logs_a_warning(
    name: str, caplog: pytest.LogCaptureFixture
) -> None:
    """Django runs all synchronous code on one thread."""

    async def main() -> None:
        lease = await sync_to_async(lock(name).acquire)()
        waiting = asyncio.create_task(sync_to_async(lock(name).acquire)())
        await asyncio.to_thread(eventually, lambda: "sync_to_async" in caplog.text, "the warning")
        # If another thread releases the lease, the wait succeeds.
        lease.release()
        second = await waiting
        with pytest.raises(fencelock.AcquireTimeoutError, match="in one function"):
            await sync_to_async(lock(name).acquire)(timeout=0.05)
        await sync_to_async(second.release)()
        await sync_to_async(lock(name).acquire(HANG_LIMIT).release)()

    with caplog.at_level(logging.WARNING, "fencelock"):
        asyncio.run(main())


@pytest.mark.file
def test_only_the_thread_that_acquired_the_lock_gets_the_advice(name: str) -> None:
    held = lock(name).acquire()
    with pytest.raises(fencelock.AcquireTimeoutError, match="release it first"):
        lock(name).acquire(timeout=0.01)
    with (
        ThreadPoolExecutor(1) as pool,
        pytest.raises(fencelock.AcquireTimeoutError) as anothers,
    ):
        pool.submit(lock(name).acquire, 0.01).result()
    assert "this thread acquired" not in str(anothers.value)
    held.release()


@pytest.mark.file
def test_the_advice_fits_an_executor_that_has_also_served_sync_to_async(name: str) -> None:
    async def main() -> None:
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        held = await sync_to_async(lock(name).acquire, thread_sensitive=False)()
        with pytest.raises(fencelock.AcquireTimeoutError, match="in an executor"):
            await asyncio.to_thread(lock(name).acquire, 0.01)
        held.release()

    asyncio.run(main())


def on_a_thread(wait: Callable[[], Any]) -> Any:
    return asyncio.to_thread(wait)


def on_djangos_thread(wait: Callable[[], Any]) -> Any:
    return sync_to_async(wait)()


def on_any_thread_by_django(wait: Callable[[], Any]) -> Any:
    return sync_to_async(wait, thread_sensitive=False)()


@pytest.mark.parametrize("begin", [on_a_thread, on_djangos_thread, on_any_thread_by_django])
def test_a_wait_started_inside_a_scope_gets_the_lock_afterwards(
    begin: Callable[[Callable[[], Any]], Any], name: str
) -> None:
    """The waiter inherits the holder's context, but is another thread or task."""

    async def main() -> None:
        async with fencelock.aio.connect() as client:
            async with client.lock(name):
                inside = [asyncio.ensure_future(begin(lock(name).acquire))]
                inside.append(asyncio.ensure_future(asyncio.create_task(again(client))))
                while (await client.inspect(name)).waiters < 2:
                    pass
            (await inside[0]).release()
            await inside[1]

    async def again(client: fencelock.aio.Client) -> None:
        async with client.lock(name):
            pass

    asyncio.run(main())


def test_a_scope_entered_on_a_pool_thread_does_not_affect_its_next_job(name: str) -> None:
    """asgiref copies a thread's context back to the task, and so to whatever that task starts."""

    async def main() -> None:
        entered = lock(name)
        with ThreadPoolExecutor(1) as pool:
            asyncio.get_running_loop().set_default_executor(pool)
            await sync_to_async(entered.__enter__, thread_sensitive=False)()
            waiting = asyncio.create_task(on_any_thread_by_django(lock(name).acquire))
            while not fencelock.connect().inspect(name).waiters:
                await asyncio.sleep(0)
            entered.__exit__(None, None, None)
            (await waiting).release()

    asyncio.run(main())


@pytest.mark.file
def test_a_later_task_or_thread_is_not_taken_for_an_earlier_one(name: str) -> None:
    """Python and the system reuse the ids of ended tasks and threads at once."""

    async def enter(entered: fencelock.aio.Lock) -> Any:
        await entered.__aenter__()
        return copy_context()

    async def refused(client: fencelock.aio.Client) -> None:
        with pytest.raises(fencelock.AcquireTimeoutError) as caught:
            await client.lock(name).acquire(timeout=0.001)
        assert not isinstance(caught.value, fencelock.WouldDeadlockError)

    async def main() -> None:
        async with fencelock.aio.connect() as client:
            entered = client.lock(name)
            context = await asyncio.create_task(enter(entered))
            for _ in range(20):
                await asyncio.create_task(refused(client), context=context)
            await entered.__aexit__(None, None, None)

    asyncio.run(main())
    entered = lock(name)

    def enter_here() -> Any:
        entered.__enter__()
        return copy_context()

    with ThreadPoolExecutor(1) as pool:
        context = pool.submit(enter_here).result()
    for _ in range(5):
        with (
            ThreadPoolExecutor(1) as pool,
            pytest.raises(fencelock.AcquireTimeoutError) as caught,
        ):
            pool.submit(context.run, lock(name).acquire, 0.001).result()
        assert not isinstance(caught.value, fencelock.WouldDeadlockError)
    entered.__exit__(None, None, None)


def test_a_real_deadlock_is_detected_through_async_to_sync(name: str) -> None:
    async def wait() -> None:
        async with fencelock.aio.connect() as client, client.lock(name):
            with pytest.raises(fencelock.WouldDeadlockError):
                await client.lock(name).acquire()

    async_to_sync(wait)()
