"""Cancelling a task at any moment leaves no waiter and no lock behind."""

import asyncio
import gc
import random
import select
from collections.abc import Awaitable, Callable

import pytest
import redis

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Run, eventually, waiters
from fencelock import _native
from fencelock.aio import _port


async def wait_until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(HANG_LIMIT):
        while not condition():
            await asyncio.sleep(0.002)


def is_free(raw: redis.Redis, name: str) -> bool:
    return not raw.exists(name) and waiters(raw, name) == 0


def test_a_cancelled_wait_leaves_the_queue(run: Run, url: str, name: str, raw: redis.Redis) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lock = client.lock(name, ttl=600)
            lease = await lock.acquire()
            waiting = asyncio.create_task(lock.acquire())
            await wait_until(lambda: waiters(raw, name))
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(lock.acquire(), 0.05)
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.05), lock.acquire():
                    pytest.fail("not free")
            await wait_until(lambda: not waiters(raw, name))
            await lease.release()
            await wait_until(lambda: is_free(raw, name))

    run(main())


def test_a_cancel_before_anything_began_sends_nothing(
    run: Run, url: str, name: str, raw: redis.Redis
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            task = asyncio.create_task(client.lock(name).acquire())
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert is_free(raw, name)

    run(main())


@pytest.mark.parametrize("count", [1, 2])
def test_a_try_does_not_meet_a_grant_that_was_cancelled_on_its_way(
    run: Run, url: str, name: str, raw: redis.Redis, count: int
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            locks = [client.lock(f"{name}-{number}", ttl=600) for number in range(count)]
            last = locks[-1]
            raw.set(last.name, "other")

            async def cancel_and_try() -> None:
                with pytest.raises(asyncio.CancelledError):
                    await (client.lock_all(locks) if count > 1 else last).acquire()
                # The loop is blocked, so only the cancel can have released the lock.
                eventually(lambda: is_free(raw, last.name))
                lease = await last.try_acquire()
                assert lease is not None
                await lease.release()

            task = asyncio.create_task(cancel_and_try())
            await wait_until(lambda: waiters(raw, last.name))
            await client.inspect(last.name)
            port = _port.get_port(asyncio.get_running_loop())
            raw.delete(last.name)
            eventually(lambda: raw.exists(last.name))
            select.select([port.native.fileno()], [], [], HANG_LIMIT)
            task.cancel()
            await task

    run(main())


@pytest.mark.parametrize("delivered", [False, True], ids=["on the queue", "delivered"])
def test_a_cancel_after_the_grant_releases_the_lease(
    run: Run, url: str, name: str, raw: redis.Redis, delivered: bool
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lock = client.lock(name, ttl=600)
            task = asyncio.create_task(lock.acquire())
            await asyncio.sleep(0)
            port = _port._find_port(asyncio.get_running_loop())
            assert port is not None
            # Block the loop until the engine has acquired the lock.
            eventually(lambda: raw.exists(name), "the grant")
            block_until_readable(port)
            if delivered:
                port.deliver()
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            await wait_until(lambda: is_free(raw, name))
            assert not port.receivers

    run(main())


def block_until_readable(port: _port.Port) -> None:
    """Blocks until the port has a result to deliver."""
    import select

    if (proactor := getattr(port.loop(), "_proactor", None)) is not None:
        # The proactor consumes the socket's bytes at once, so `select` would not see them.
        proactor.select(HANG_LIMIT)
        return
    ready = select.select([port.native.fileno()], [], [], HANG_LIMIT)[0]
    assert ready


def test_hundreds_of_cancels_racing_grants_end_with_the_lock_free(
    run: Run, url: str, name: str, raw: redis.Redis, seed: int
) -> None:
    rng = random.Random(seed)

    async def one(lock: fencelock.aio.Lock) -> bool:
        task = asyncio.create_task(section(lock))
        for _ in range(rng.randrange(12)):
            await asyncio.sleep(0)
        if (choice := rng.random()) < 0.05:
            # Let some tasks get the lock, however slow the machine is.
            await asyncio.wait_for(task, HANG_LIMIT)
        elif choice < 0.5:
            await asyncio.sleep(rng.uniform(0, 0.003))
        task.cancel()
        done = (await asyncio.gather(task, return_exceptions=True))[0]
        assert done is None or isinstance(done, asyncio.CancelledError), done
        return done is None

    async def section(lock: fencelock.aio.Lock) -> None:
        async with lock as lease:
            lease.check()

    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lock = client.lock(name, ttl=600)
            ends = []
            for _ in range(60):
                ends += await asyncio.gather(*(one(lock) for _ in range(10)))
            assert 0 < sum(ends) < len(ends), "some were cancelled, some not"
            await wait_until(lambda: is_free(raw, name))
            port = _port._find_port(asyncio.get_running_loop())
            assert port is not None
            await wait_until(lambda: not port.receivers)

    run(main())


def test_a_cancelled_release_still_frees_the_lock(
    run: Run, url: str, name: str, raw: redis.Redis
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lease = await client.lock(name, ttl=600).acquire()
            task = asyncio.create_task(lease.release())
            await asyncio.sleep(0)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert not lease.is_held()
            await wait_until(lambda: is_free(raw, name))

    run(main())


@pytest.mark.parametrize("what", ["connect", "inspect", "renew", "wait_lost", "close"])
def test_cancelling_other_operations_leaves_nothing_behind(
    run: Run, url: str, name: str, raw: redis.Redis, what: str
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lease = await client.lock(name, ttl=600).acquire()
            operations: dict[str, Callable[[], Awaitable[object]]] = {
                "connect": lambda: fencelock.aio.connect(url),
                "inspect": lambda: client.inspect(name),
                "renew": lease.renew,
                "wait_lost": lease.wait_lost,
                "close": client.close,
            }
            task = asyncio.ensure_future(operations[what]())
            await asyncio.sleep(0)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            if what == "close":
                assert lease.lost_reason() == fencelock.LossReason.CLOSED
            else:
                await lease.release()
            await wait_until(lambda: is_free(raw, name))

    run(main())


def test_a_pending_acquire_that_is_collected_leaves_the_queue(
    run: Run, url: str, name: str, raw: redis.Redis
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lock = client.lock(name, ttl=600)
            lease = await lock.acquire()
            waiting = lock.acquire()
            waiting.send(None)
            await wait_until(lambda: waiters(raw, name))
            waiting.close()
            await wait_until(lambda: not waiters(raw, name))
            await lease.release()

    run(main())


def test_an_undelivered_lease_is_released_without_a_warning(
    run: Run, url: str, name: str, raw: redis.Redis
) -> None:
    # Warnings are errors in this suite, so a `ResourceWarning` would fail the test.
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            native = await _port.run_operation(
                client.lock(name, ttl=600)._native.begin_acquire, None
            )
            assert isinstance(native, _native.Lease)
            del native
            gc.collect()
            await wait_until(lambda: is_free(raw, name))

    run(main())
