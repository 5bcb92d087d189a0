"""A call takes as many steps among many holders of its lock as among a few, and beside any set."""

import asyncio
import sys
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, asynccontextmanager, contextmanager
from contextvars import Context, copy_context
from pathlib import Path
from types import FrameType
from typing import Any

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT

PACKAGE = str(Path(fencelock.__file__).parent)


@contextmanager
def counting_lines() -> Iterator[list[None]]:
    """Yields a list that gets an item for each line that the package runs in this thread."""
    lines: list[None] = []

    def trace(frame: FrameType, _event: str, _argument: object) -> Any:
        if not frame.f_code.co_filename.startswith(PACKAGE):
            return None
        lines.append(None)
        return trace

    earlier = sys.gettrace()
    sys.settrace(trace)
    try:
        yield lines
    finally:
        sys.settrace(earlier)


def assert_constant_cost(serve: Callable[[int], object]) -> None:
    """Compares the lines that the package runs for each of 20 holders, and for each of 200."""

    def lines_per_holder(holders: int) -> float:
        with counting_lines() as lines:
            serve(holders)
        return len(lines) / holders

    serve(2)  # The first use imports modules.
    assert lines_per_holder(200) < 1.25 * lines_per_holder(20)


@asynccontextmanager
async def twice(lock: Any) -> AsyncIterator[None]:
    async with lock, lock:
        yield


@pytest.mark.parametrize(
    ("is_group", "scope"), [(False, lambda lock: lock), (False, twice), (True, lambda lock: lock)]
)
def test_tasks_enter_and_leave(scope: Any, is_group: bool) -> None:
    async def main(holders: int) -> None:
        async with asyncio.timeout(HANG_LIMIT), fencelock.aio.connect("memory:growth") as client:
            locks = [client.lock(name, shared=True, ttl=600) for name in "ab"]
            lock = client.lock_all(locks) if is_group else locks[0]
            inside, leave = asyncio.Semaphore(0), asyncio.Event()

            async def read() -> None:
                async with scope(lock):
                    inside.release()
                    await leave.wait()

            async with asyncio.TaskGroup() as tasks:
                for _ in range(holders):
                    tasks.create_task(read())
                    await inside.acquire()
                leave.set()

    assert_constant_cost(lambda holders: asyncio.run(main(holders)))


@contextmanager
def in_generator(lock: Any) -> Iterator[None]:
    with lock:
        yield


@pytest.mark.parametrize("is_group", [False, True])
def test_blocks_of_one_thread_enter_and_leave(is_group: bool) -> None:
    def serve(holders: int) -> None:
        with fencelock.connect("memory:growth") as client:
            locks = [client.lock(name, slots=holders, ttl=600) for name in "ab"]
            lock = client.lock_all(locks) if is_group else locks[0]
            stacks = [ExitStack() for _ in range(holders)]
            for stack in stacks:
                # Each request of a web framework has a context of its own.
                Context().run(stack.enter_context, in_generator(lock))
            for stack in stacks:
                stack.close()

    # Earlier tests have run tasks on the main thread.
    with ThreadPoolExecutor(1) as pool:
        pool.submit(assert_constant_cost, serve).result(HANG_LIMIT)


@pytest.mark.parametrize("is_inside", [True, False])
def test_a_task_costs_the_same_inside_and_after_any_set(is_inside: bool) -> None:
    async def main(size: int) -> int:
        async with asyncio.timeout(HANG_LIMIT), fencelock.aio.connect("memory:growth") as client:
            reading = client.lock("other", shared=True, ttl=600)
            # If its thread holds the lock already, an acquire looks through the scopes around it.
            first = await reading.acquire()

            async def read() -> None:
                async with reading:
                    pass

            async def count() -> int:
                await read()
                with counting_lines() as lines:
                    await asyncio.create_task(read(), context=context.copy())
                return len(lines)

            async with client.lock_all(client.lock(f"{at}", ttl=600) for at in range(size)):
                context = copy_context()
                inside = await count()
            after = await count()
            await first.release()
            return inside if is_inside else after

    assert asyncio.run(main(500)) < 1.25 * asyncio.run(main(2))


def test_a_thread_costs_the_same_inside_any_set() -> None:
    def count(size: int) -> int:
        with fencelock.connect("memory:growth") as client:
            reading = client.lock("other", shared=True, ttl=600)
            with client.lock_all(client.lock(f"{at}", ttl=600) for at in range(size)) as leases:
                first = reading.acquire()
                with counting_lines() as lines, reading:
                    assert leases.is_held()
                first.release()
        return len(lines)

    assert count(500) < 1.25 * count(2)
