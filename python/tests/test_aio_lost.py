"""A lost lease cancels the body of its `async with`, in the manner of `asyncio.timeout`."""

import asyncio
import contextlib
import gc
import os
import signal
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager

import pytest
import redis

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, SHORT_TTL, Run, Server, eventually
from fencelock.aio import lease as lease_module
from fencelock.aio._cancel_on_loss import CancelOnLoss
from fencelock.aio.lock import OnLoss


def current_task() -> asyncio.Task[object]:
    task = asyncio.current_task()
    assert task is not None
    return task


def block_until_lost(lease: fencelock.aio.Lease) -> None:
    eventually(lambda: not lease.is_held(), "the loss")


async def forever() -> None:
    await asyncio.sleep(HANG_LIMIT)
    pytest.fail("nothing ended the body")


# These tests read the lock's Redis key.
pytestmark = pytest.mark.server


@pytest.fixture
def lock(url: str, name: str) -> LosableLock:
    return LosableLock(url, name)


class LosableLock:
    """A lock with its own client, whose lease the test can make the server lose."""

    def __init__(self, url: str, name: str) -> None:
        self.url, self.name = url, name
        self.raw = redis.Redis.from_url(url)

    @contextlib.asynccontextmanager
    async def open(self, on_loss: OnLoss = "cancel") -> AsyncIterator[fencelock.aio.Lock]:
        async with fencelock.aio.connect(self.url) as client:
            yield client.lock(self.name, ttl=600, on_loss=on_loss)
        self.raw.close()

    def lose(self) -> None:
        """Ends the lease from another client, without letting the event loop run."""
        with fencelock.connect(self.url) as other:
            other.force_release(self.name)


async def scope_of(
    lock: fencelock.aio.Lock, entered: str
) -> AbstractAsyncContextManager[fencelock.aio.Lease]:
    match entered:
        case "lock":
            return lock
        case "acquire":
            return lock.acquire(HANG_LIMIT)
        case _:
            return await lock.acquire()


@pytest.mark.parametrize("entered", ["lock", "acquire", "lease"])
def test_the_body_is_cancelled_and_the_loss_raised(
    run: Run, lock: LosableLock, entered: str
) -> None:
    async def main() -> None:
        async with lock.open() as aio_lock:
            scope = await scope_of(aio_lock, entered)
            with pytest.raises(fencelock.LockLostError) as caught:
                async with scope as lease:
                    lock.lose()
                    await forever()
            assert caught.value.reason == fencelock.LossReason.REFUSED
            assert isinstance(caught.value.__cause__, asyncio.CancelledError)
            assert current_task().cancelling() == 0
            assert not lease.is_held()

    run(main())


def test_on_loss_event_notifies_without_cancelling(run: Run, lock: LosableLock) -> None:
    async def main() -> None:
        async with lock.open(on_loss="event") as aio_lock:
            with pytest.raises(fencelock.LockLostError):
                async with aio_lock as lease:
                    notified = asyncio.Event()
                    lease.on_lost(lambda lease: notified.set())
                    lock.lose()
                    assert await lease.wait_lost() == fencelock.LossReason.REFUSED
                    await notified.wait()
            assert current_task().cancelling() == 0

    run(main())


def test_on_lost_is_called_for_a_lease_that_its_holder_drops_at_once(
    run: Run, url: str, name: str
) -> None:
    async def main() -> None:
        notified = asyncio.Event()
        async with fencelock.aio.connect(url) as client:
            lock = client.lock(
                name,
                max_hold=SHORT_TTL,
                linger=0.02,
                on_loss="event",
                on_lost=lambda lease: notified.set(),
            )
            with pytest.raises(fencelock.LockLostError):
                async with lock as lease:
                    # Block the loop, so that the callback can't run yet.
                    block_until_lost(lease)
            del lease
            gc.collect()
            await asyncio.wait_for(notified.wait(), HANG_LIMIT)

    run(main())


def test_on_lost_rejects_a_coroutine_function(run: Run, lock: LosableLock) -> None:
    async def notified(lease: object) -> None:
        raise AssertionError("nobody awaits this")

    async def main() -> None:
        async with lock.open() as aio_lock:
            async with aio_lock as lease:
                with pytest.raises(fencelock.InvalidArgumentError, match="coroutine function"):
                    lease.on_lost(notified)

    run(main())


def test_a_body_that_swallows_the_cancel_still_raises_the_loss(run: Run, lock: LosableLock) -> None:
    async def main() -> None:
        async with lock.open() as aio_lock:
            with pytest.raises(fencelock.LockLostError):
                async with aio_lock:
                    lock.lose()
                    with contextlib.suppress(asyncio.CancelledError):
                        await forever()
            assert current_task().cancelling() == 0

    run(main())


def test_an_exception_of_the_body_wins_and_the_loss_is_its_note(
    run: Run, lock: LosableLock
) -> None:
    async def main() -> None:
        async with lock.open() as aio_lock:
            with pytest.raises(ValueError, match="own") as caught:
                async with aio_lock:
                    lock.lose()
                    try:
                        await forever()
                    except asyncio.CancelledError:
                        raise ValueError("own") from None
            assert any("no longer has this lease" in note for note in caught.value.__notes__)
            assert current_task().cancelling() == 0

    run(main())


def test_a_cancel_from_outside_wins(
    run: Run, lock: LosableLock, monkeypatch: pytest.MonkeyPatch
) -> None:
    lost = CancelOnLoss.cancel_block

    def lost_and_cancelled(body: CancelOnLoss, reason: str) -> None:
        """Cancels the task for the loss and from outside, before it runs again."""
        lost(body, reason)
        tasks[0].cancel()

    async def body(aio_lock: fencelock.aio.Lock) -> None:
        async with aio_lock:
            lock.lose()
            await forever()

    async def main() -> None:
        async with lock.open() as aio_lock:
            tasks.append(asyncio.create_task(body(aio_lock)))
            with pytest.raises(asyncio.CancelledError):
                await tasks[0]
            assert tasks[0].cancelled()
            assert tasks[0].cancelling() == 1

    tasks: list[asyncio.Task[None]] = []
    monkeypatch.setattr(CancelOnLoss, "cancel_block", lost_and_cancelled)
    run(main())


def test_a_loss_and_a_timeout_can_be_nested(run: Run, lock: LosableLock) -> None:
    async def main() -> None:
        async with lock.open() as aio_lock:
            async with asyncio.timeout(HANG_LIMIT) as outer:
                with pytest.raises(fencelock.LockLostError):
                    async with aio_lock:
                        lock.lose()
                        await forever()
                await asyncio.sleep(0)
            assert not outer.expired()
            # If the outer timeout expires instead, it ends the block and the lock is released.
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(None) as deadline:
                    async with aio_lock as lease:
                        deadline.reschedule(asyncio.get_running_loop().time())
                        await forever()
            assert not lease.is_held()
            assert not lock.raw.exists(lock.name)
            # A timeout inside the block does not affect the lease.
            async with aio_lock:
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.01):
                        await forever()
            assert current_task().cancelling() == 0

    run(main())


def test_a_timeout_at_the_moment_of_the_loss_wins(run: Run, lock: LosableLock) -> None:
    async def main() -> None:
        async with lock.open() as aio_lock:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(None) as deadline, aio_lock as lease:
                    now = asyncio.get_running_loop().time()
                    lease.on_lost(lambda lease: deadline.reschedule(now))
                    lock.lose()
                    try:
                        await forever()
                    finally:
                        # Let the timeout's callback run before the block ends.
                        while not deadline.expired():
                            with contextlib.suppress(asyncio.CancelledError):
                                await asyncio.sleep(0.001)
                        with contextlib.suppress(asyncio.CancelledError):
                            await asyncio.sleep(0)
            assert current_task().cancelling() == 0

    run(main())


def test_a_loss_cancels_a_task_group(run: Run, lock: LosableLock) -> None:
    async def other(ended: list[str]) -> None:
        try:
            await forever()
        finally:
            ended.append("other")

    async def body(aio_lock: fencelock.aio.Lock) -> None:
        async with aio_lock:
            lock.lose()
            await forever()

    async def main() -> None:
        ended: list[str] = []
        async with lock.open() as aio_lock:
            with pytest.raises(ExceptionGroup) as caught:
                async with asyncio.TaskGroup() as group:
                    group.create_task(other(ended))
                    group.create_task(body(aio_lock))
            assert caught.group_contains(fencelock.LockLostError)
            assert ended == ["other"]
            # A loss also cancels a group inside the block.
            with pytest.raises(fencelock.LockLostError):
                async with aio_lock, asyncio.TaskGroup() as group:
                    lock.lose()
                    group.create_task(other(ended))
            assert ended == ["other", "other"]
            assert current_task().cancelling() == 0

    run(main())


def test_two_simultaneous_losses_raise_the_outer_one(run: Run, url: str, name: str) -> None:
    async def main() -> None:
        with fencelock.connect(url) as other:
            async with fencelock.aio.connect(url) as client:
                outer, inner = (client.lock(f"{name}{n}", ttl=600) for n in "12")
                with pytest.raises(fencelock.LockLostError) as caught:
                    async with outer as first, inner as second:
                        for lease in (first, second):
                            other.force_release(lease.name)
                            block_until_lost(lease)
                        await forever()
                assert caught.value.lock == outer.name
                assert current_task().cancelling() == 0

    run(main())


def test_a_loss_after_the_block_cancels_no_task(run: Run, url: str, name: str) -> None:
    async def main() -> None:
        client = await fencelock.aio.connect(url)
        lease = await client.lock(name).acquire()
        async with lease:
            pass
        await client.close()
        for _ in range(10):
            await asyncio.sleep(0)
        assert current_task().cancelling() == 0

    run(main())


def test_the_release_survives_repeated_cancels(
    run: Run, url: str, name: str, raw: redis.Redis
) -> None:
    async def body(lock: fencelock.aio.Lock, entered: asyncio.Event) -> None:
        async with lock:
            entered.set()
            await forever()

    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lock = client.lock(name, ttl=600)
            for again in range(3):
                entered = asyncio.Event()
                task = asyncio.create_task(body(lock, entered))
                await entered.wait()
                task.cancel()
                for _ in range(again):
                    await asyncio.sleep(0)
                    task.cancel()
                with pytest.raises(asyncio.CancelledError):
                    await task
                # The lock must be free as soon as the task has ended, without polling.
                assert not raw.exists(name)

    run(main())


@pytest.mark.unix("signals")
def test_an_unconfirmed_release_waits_one_second(
    run: Run,
    own_server: Server,
    name: str,
    caplog: pytest.LogCaptureFixture,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.undo()  # Restores the limit that `_wait_for_releases` has lifted.

    async def main() -> None:
        client = await fencelock.aio.connect(own_server.url, response_timeout=600)
        loop = asyncio.get_running_loop()
        async with client.lock(name, ttl=600):
            os.kill(own_server.process.pid, signal.SIGSTOP)
            begun = loop.time()
        took = loop.time() - begun
        # uvloop's clock has a resolution of 1 ms.
        assert lease_module.RELEASE_LIMIT - 0.002 <= took < HANG_LIMIT
        os.kill(own_server.process.pid, signal.SIGCONT)
        await client.close()

    run(main())
    eventually(lambda: "a release was not confirmed" in caplog.text, "the warning")
    assert caplog.text.count("a release was not confirmed") == 1
