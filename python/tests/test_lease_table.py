"""The table of leases finds each held lease, and does not grow with the ended ones."""

import asyncio
import gc
import weakref
from concurrent.futures import ThreadPoolExecutor

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Run
from fencelock._process._leases import PRUNE_AT, find_all_held
from fencelock._scopes._tracking import this_thread


def test_a_lease_is_found_after_its_thread_has_ended(client: fencelock.Client, name: str) -> None:
    with ThreadPoolExecutor(1) as pool:
        lease = pool.submit(client.lock(name).acquire).result(HANG_LIMIT)
    gc.collect()
    assert lease in find_all_held()
    lease.release()
    assert lease not in find_all_held()
    thread = weakref.ref(lease._thread)
    del lease
    gc.collect()
    assert thread() is None


def test_only_held_locks_stay_in_the_table(client: fencelock.Client, name: str) -> None:
    def use_many_names() -> int:
        with client.lock(name) as held:
            for number in range(3 * PRUNE_AT):
                client.lock(f"{name}-{number}").acquire().release()
            assert held in find_all_held()
        return len(this_thread.leases.by_lock)

    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(use_many_names).result(HANG_LIMIT) <= PRUNE_AT


def test_a_reading_task_is_found_after_a_later_reader_has_left(
    client: fencelock.Client, name: str
) -> None:
    async def write() -> None:
        with pytest.raises(fencelock.WouldDeadlockError, match="another task"):
            client.lock(name).acquire(timeout=0.05)

    async def main() -> None:
        reading = client.lock(name, shared=True)
        with reading:
            with reading.acquire(timeout=0):
                pass
            await asyncio.create_task(write())

    asyncio.run(main())


def test_a_task_is_found_with_a_lease_of_another_thread(
    client: fencelock.Client, name: str
) -> None:
    async def wait(advice: str) -> None:
        with pytest.raises(fencelock.WouldDeadlockError, match=advice):
            client.lock(name).acquire(timeout=0.05)

    async def main() -> None:
        with await asyncio.to_thread(client.lock(name).acquire):
            await wait("an outer scope")
            await asyncio.create_task(wait("another task"))

    asyncio.run(main())


def test_a_blocking_reader_joins_a_reading_task_of_its_thread(
    run: Run, client: fencelock.Client, url: str, name: str
) -> None:
    async def read() -> None:
        client.lock(name, shared=True).acquire().release()

    async def main() -> None:
        async with fencelock.aio.connect(url) as other, other.lock(name, shared=True):
            await asyncio.create_task(read())

    run(main())
