"""`fencelock.aio` in trio, and in anyio on both of its back ends."""

import asyncio
import gc
import signal
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable

import anyio
import pytest
import trio

import fencelock
from conftest import HANG_LIMIT, Server, eventually
from fencelock import aio

Main = Callable[[aio.Client], Awaitable[None]]
RunWithClient = Callable[[Main], None]


@pytest.fixture(params=["asyncio", "trio"])
def run_with_client(request: pytest.FixtureRequest, url: str) -> RunWithClient:
    async def with_timeout(main: Main) -> None:
        with anyio.fail_after(HANG_LIMIT):
            async with aio.connect(url) as client:
                await main(client)

    return lambda main: anyio.run(with_timeout, main, backend=request.param)


async def wait_for_waiters(client: aio.Client, name: str, count: int) -> None:
    while (await client.inspect(name)).waiters != count:
        await anyio.sleep(0.002)


def test_tasks_take_turns(run_with_client: RunWithClient, name: str) -> None:
    async def main(client: aio.Client) -> None:
        lock, fences = client.lock(name), list[int]()

        async def work() -> None:
            for _ in range(5):
                async with lock as lease:
                    fences.append(lease.fence)
                    await anyio.sleep(0)
                    assert fences[-1] == lease.fence

        async with anyio.create_task_group() as tasks:
            for _ in range(4):
                tasks.start_soon(work)
        assert fences == sorted(set(fences))
        assert len(fences) == 20

    run_with_client(main)


def test_a_cancelled_wait_leaves_the_queue(run_with_client: RunWithClient, name: str) -> None:
    async def main(client: aio.Client) -> None:
        async def wait() -> None:
            await client.lock(name).acquire()

        async with client.lock(name):
            async with anyio.create_task_group() as tasks:
                tasks.start_soon(wait)
                await wait_for_waiters(client, name, 1)
                tasks.cancel_scope.cancel()
            await wait_for_waiters(client, name, 0)
        assert not (await client.inspect(name)).holders

    run_with_client(main)


def test_a_grant_in_a_cancelled_scope_is_released(
    run_with_client: RunWithClient, name: str
) -> None:
    async def main(client: aio.Client) -> None:
        lock = client.lock(name, ttl=3600)
        for _ in range(10):
            with anyio.CancelScope() as scope:
                scope.cancel()
                async with lock:
                    await anyio.sleep_forever()
        async with lock:
            pass

    run_with_client(main)


def test_a_loss_cancels_the_body(run_with_client: RunWithClient, name: str) -> None:
    async def main(client: aio.Client) -> None:
        notified = anyio.Event()
        with pytest.raises(fencelock.LockLostError):
            async with client.lock(name, on_lost=lambda _: notified.set()) as lease:
                async with anyio.create_task_group() as tasks:
                    tasks.start_soon(client.force_release, name)
                    tasks.start_soon(anyio.sleep_forever)
        await notified.wait()
        assert await lease.wait_lost() == "refused"

    run_with_client(main)


@pytest.mark.server
def test_a_loss_does_not_hide_other_exceptions_of_the_body(
    run_with_client: RunWithClient, name: str
) -> None:
    async def fail_at_the_end() -> None:
        try:
            await anyio.sleep_forever()
        finally:
            raise KeyError

    async def main(client: aio.Client) -> None:
        with pytest.RaisesGroup(KeyError) as raised:
            async with client.lock(name), anyio.create_task_group() as tasks:
                tasks.start_soon(fail_at_the_end)
                tasks.start_soon(anyio.sleep_forever)
                await client.force_release(name)
        assert "no longer has this lease" in raised.value.__notes__[0]

    run_with_client(main)


@pytest.mark.server
@pytest.mark.parametrize("confirm", [True, False])
def test_an_outer_cancel_wins_over_a_loss(
    run_with_client: RunWithClient, name: str, confirm: bool
) -> None:
    async def main(client: aio.Client) -> None:
        lock = client.lock(name, confirm_release=confirm)
        with pytest.raises(fencelock.LockLostError):
            async with lock:
                await client.force_release(name)
                await anyio.sleep_forever()
        with anyio.CancelScope() as scope:
            async with lock:
                try:
                    await client.force_release(name)
                    await anyio.sleep_forever()
                finally:
                    scope.cancel()
                    await anyio.sleep(0)
        assert scope.cancelled_caught

    run_with_client(main)


@pytest.mark.server
def test_a_cancelled_scope_does_not_hide_the_exception_of_the_body(
    run_with_client: RunWithClient, name: str
) -> None:
    async def main(client: aio.Client) -> None:
        with pytest.raises(KeyError), anyio.CancelScope() as scope:
            async with client.lock(name):
                scope.cancel()
                raise KeyError
        assert not (await client.inspect(name)).holders

    run_with_client(main)


@pytest.mark.unix("SIGSTOP")
@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_release_in_a_cancelled_scope_waits_without_spinning(
    own_server: Server, backend: str
) -> None:
    async def main() -> None:
        async with aio.connect(own_server.url) as client:
            with anyio.CancelScope() as scope:
                async with client.lock("a"):
                    own_server.process.send_signal(signal.SIGSTOP)
                    begun, used = time.monotonic(), time.thread_time()
                    scope.cancel()
                    await anyio.sleep_forever()
            waited, used = time.monotonic() - begun, time.thread_time() - used
            own_server.process.send_signal(signal.SIGCONT)
            assert scope.cancelled_caught
            assert waited > 0.2
            # Processor time, which a stall does not add to.
            assert used < 0.03

    gc.collect()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(sys.modules["fencelock.aio.lease"], "RELEASE_LIMIT", 0.4)
        anyio.run(main, backend=backend)


@pytest.mark.server
def test_an_asyncio_cancel_survives_a_simultaneous_anyio_cancel(url: str, name: str) -> None:
    async def work(client: aio.Client, scope: anyio.CancelScope) -> None:
        task = asyncio.current_task()
        assert task is not None

        def cancel_twice() -> None:
            scope.cancel()
            task.cancel()

        with scope:
            async with client.lock(name):
                asyncio.get_running_loop().call_soon(cancel_twice)

    async def main() -> None:
        async with aio.connect(url) as client:
            with pytest.raises(asyncio.CancelledError):
                await asyncio.create_task(work(client, anyio.CancelScope()))
            assert not (await client.inspect(name)).holders

    asyncio.run(main())


def test_recipes_work_on_both_backends(run_with_client: RunWithClient, name: str) -> None:
    async def main(client: aio.Client) -> None:
        both = client.lock_all([client.lock(f"{name}-1"), client.lock(f"{name}-2")])
        for lost, entered in ((f"{name}-1", both), (f"{name}-2", both.acquire())):
            with pytest.raises(fencelock.LockLostError):
                async with entered:
                    await client.force_release(lost)
                    await anyio.sleep_forever()
        election = client.election(name, label="one")
        async with election.campaign():
            assert getattr(await election.leader(), "label", None) == "one"
        assert await client.once(name, "tick", lambda: anyio.sleep(0))
        assert not await client.once(name, "tick", lambda: anyio.sleep(0))

    run_with_client(main)


@pytest.mark.file
def test_a_task_does_not_wait_for_itself(
    run_with_client: RunWithClient, name: str, client: fencelock.Client
) -> None:
    async def block_the_loop() -> None:
        with pytest.raises(fencelock.WouldDeadlockError, match="another task"):
            client.lock(name).acquire(timeout=HANG_LIMIT)

    async def main(ours: aio.Client) -> None:
        async with ours.lock(name), anyio.create_task_group() as tasks:
            with pytest.raises(fencelock.WouldDeadlockError):
                await ours.lock(name).acquire()
            tasks.start_soon(block_the_loop)

    run_with_client(main)


def test_trio_closes_a_forgotten_generator_and_its_lease(
    url: str, name: str, client: fencelock.Client
) -> None:
    ours, kept = aio.connect(url, lazy=True), []

    async def rows() -> AsyncIterator[int]:
        async with ours.lock(name, ttl=3600, on_loss="event"):
            yield 1

    async def main() -> None:
        kept.append(rows())
        await anext(kept[0])

    trio.run(main)
    eventually(lambda: not client.inspect(name).holders, "the release")
    trio.run(ours.close)


def test_without_a_loop_asyncios_error_is_raised() -> None:
    with pytest.raises(RuntimeError, match="no running event loop"):
        aio.connect("memory:").send(None)
