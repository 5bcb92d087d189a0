"""Several leases are checked, watched and released as one."""

import asyncio
import gc
import queue
import weakref
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

import pytest
import redis

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Run, Server, eventually, paused_until_ended
from fencelock import InvalidArgumentError, LockLostError, LossReason, NotHeldError

LONG = 5 * HANG_LIMIT
# A release gives a silent server up after some seconds. This many in a row outlast the hang limit.
NAMES = "bdacefghijklmnop"


@pytest.mark.parametrize("is_scope", [False, True])
def test_no_release_waits_for_another_or_stops_it(own_server: Server, is_scope: bool) -> None:
    with fencelock.connect(own_server.url, response_timeout=LONG) as client:
        leases = client.lock_all(client.lock(name, ttl=LONG) for name in NAMES).acquire()
        scope = ExitStack()
        scope.enter_context(leases)
        leases[1].release()
        client.force_release("c")
        end = scope.close if is_scope else leases.release
        with paused_until_ended(own_server, leases), pytest.raises(LockLostError) as raised:
            end()
        assert raised.value.lock == "c"
        assert not any(client.inspect(name).holders for name in NAMES)


@pytest.mark.parametrize("is_scope", [False, True])
def test_no_async_release_waits_for_another_or_stops_it(
    own_server: Server, run: Run, is_scope: bool
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(own_server.url, response_timeout=LONG) as client:
            locks = [client.lock(name, ttl=LONG, on_loss="event") for name in NAMES]
            leases = await client.lock_all(locks).acquire()
            await leases.__aenter__()
            await leases[1].release()
            await client.force_release("c")
            with paused_until_ended(own_server, leases), pytest.raises(LockLostError) as raised:
                await (leases.__aexit__(None, None, None) if is_scope else leases.release())
            assert raised.value.lock == "c"
            assert await client.list() == []

    run(main())


def test_a_loss_cancels_the_block_of_the_largest_set() -> None:
    async def work(client: fencelock.aio.Client) -> None:
        async with client.lock_all(client.lock(f"set-{at}", ttl=LONG) for at in range(10_000)):
            await client.force_release("set-5000")
            await asyncio.sleep(HANG_LIMIT)

    async def main() -> None:
        async with fencelock.aio.connect("memory:", response_timeout=LONG) as client:
            with pytest.raises(LockLostError, match="set-5000"):
                await work(client)
            assert await client.list("set-*") == []

    asyncio.run(main())


def lose(client: fencelock.Client, lease: Any) -> None:
    """Frees a lock by force, and waits until its holder knows."""
    client.force_release(lease.name)
    eventually(lease.lost_reason, "the loss")


def three(client: Any, name: str, **options: Any) -> Any:
    return client.lock_all(client.lock(f"{name}-{at}", ttl=LONG, **options) for at in range(3))


def test_a_set_is_held_until_its_last_lease_is_released(
    client: fencelock.Client, name: str
) -> None:
    leases = client.lock_all([client.lock(name, ttl=LONG), client.lock(f"{name}-2", ttl=2 * LONG)])
    held = leases.acquire()
    assert isinstance(held, tuple)
    assert 0 < held.remaining() <= LONG
    held[0].release()
    held.check()
    assert (held.is_held(), held.lost_reason(), held.remaining() > LONG) == (True, None, True)
    held.release()
    assert (held.is_held(), held.lost_reason(), held.remaining()) == (False, None, 0)
    for call in (held.check, held.release, held.__enter__, held[1].check, held[1].release):
        with pytest.raises(NotHeldError):
            call()


def test_a_scope_keeps_intact_leases_and_reports_the_first_loss(
    client: fencelock.Client, name: str
) -> None:
    lost: queue.SimpleQueue[fencelock.Lease] = queue.SimpleQueue()
    with pytest.raises(LockLostError) as raised, three(client, name) as leases:
        lose(client, leases[2])
        leases.on_lost(lost.put)
        assert lost.get(timeout=HANG_LIMIT) is leases[2]
        lose(client, leases[0])
        assert lost.get(timeout=HANG_LIMIT) is leases[0]
        with suppress(LockLostError):
            leases[2].release()
        assert (leases.is_held(), leases.lost_reason()) == (False, LossReason.REFUSED)
        assert client.inspect(leases[1].name).holders
    assert (raised.value.lock, raised.value.__cause__) == (leases[2].name, None)
    assert not client.inspect(leases[1].name).holders


def test_a_scope_reports_a_loss_that_its_body_has_found_by_a_release(
    client: fencelock.Client, raw: redis.Redis, name: str
) -> None:
    with pytest.raises(LockLostError, match=f"{name}-1"), three(client, name) as leases:
        raw.delete(leases[1].name)
        with pytest.raises(LockLostError):
            leases[1].release()


def test_the_bodys_error_gets_one_note_for_many_losses(client: fencelock.Client, name: str) -> None:
    with pytest.raises(KeyError) as raised, three(client, name) as leases:
        for lease in reversed(leases):
            lose(client, lease)
        raise KeyError
    (note,) = raised.value.__notes__
    assert leases[2].name in note


def test_entering_after_a_loss_frees_the_intact_locks(
    client: fencelock.Client, url: str, run: Run, name: str
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as other:
            leases = await three(other, name).acquire()
            await other.force_release(leases[0].name)
            assert await leases.wait_lost() is LossReason.REFUSED
            with pytest.raises(LockLostError):
                await leases.__aenter__()
            assert not leases[1].is_held()

    leases = three(client, name).acquire()
    lose(client, leases[0])
    with pytest.raises(LockLostError) as raised, leases:
        pytest.fail("entered")
    assert not leases[1].is_held()
    assert not hasattr(raised.value, "__notes__")
    run(main())


def test_each_loss_cancels_the_block(url: str, run: Run, name: str) -> None:
    async def main() -> None:
        async with asyncio.timeout(HANG_LIMIT), fencelock.aio.connect(url) as client:
            lost: asyncio.Queue[fencelock.aio.Lease] = asyncio.Queue()
            quiet = client.lock(name, ttl=LONG, on_loss="event")
            with pytest.raises(LockLostError) as raised:
                async with client.lock_all([f"{name}-0", f"{name}-1", quiet]) as leases:
                    leases.on_lost(lost.put_nowait)
                    await client.force_release(name)
                    assert await lost.get() is leases[2]
                    with suppress(asyncio.CancelledError):
                        await client.force_release(leases[1].name)
                        await asyncio.Event().wait()
                    assert await lost.get() is leases[1]
                    await client.force_release(leases[0].name)
                    await asyncio.Event().wait()
            assert raised.value.lock == name
            assert isinstance(raised.value.__cause__, asyncio.CancelledError)
            task = asyncio.current_task()
            assert task is not None
            assert task.cancelling() == 0

    run(main())


@pytest.mark.parametrize("how", ["together", "one by one"])
def test_wait_lost_ends_with_the_release(url: str, run: Run, name: str, how: str) -> None:
    async def main() -> None:
        async with (
            asyncio.timeout(HANG_LIMIT),
            fencelock.aio.connect(url) as client,
            fencelock.aio.connect("memory:") as other,
        ):
            leases = await client.lock_all([name, f"{name}-2", other.lock(name)]).acquire()
            waiting = asyncio.create_task(leases.wait_lost())
            await asyncio.sleep(0)
            await leases[0].release()
            await client.inspect(name)
            assert not waiting.done()
            rest: list[Any] = [leases] if how == "together" else [*leases[1:]]
            for held in rest:
                await held.release()
            assert await waiting is None
            assert await leases.wait_lost() is None

    run(main())


def test_a_scope_without_confirmation_waits_for_no_response(own_server: Server, run: Run) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(own_server.url, response_timeout=LONG) as client:
            leases = await three(client, "a", confirm_release=False).acquire()
            await leases.__aenter__()
            with pytest.raises(StopIteration):
                leases.__aexit__(None, None, None).send(None)
            # This blocks the loop, which so has no chance to send the releases later.
            eventually(lambda: not observer.list(), "the releases")

    with fencelock.connect(own_server.url) as observer:
        run(main())


def test_callbacks_run_although_the_program_drops_the_lost_set(
    client: fencelock.Client, name: str
) -> None:
    lost: queue.SimpleQueue[str] = queue.SimpleQueue()
    may_go_on: queue.SimpleQueue[None] = queue.SimpleQueue()
    # The first callback holds up the thread for callbacks until the set is dropped.
    blocker = client.lock(name, on_lost=lambda _: may_go_on.get(timeout=HANG_LIMIT)).acquire()
    lose(client, blocker)
    with pytest.raises(LockLostError), three(client, name) as leases:
        leases.on_lost(lambda lease: lost.put(lease.name))
        leases[1].on_lost(lambda lease: lost.put(lease.name))
        lose(client, leases[1])
    first = weakref.ref(leases[0])
    del leases
    gc.collect()
    may_go_on.put(None)
    assert [lost.get(timeout=HANG_LIMIT) for _ in range(2)] == [f"{name}-1"] * 2
    eventually(lambda: gc.collect() >= 0 and first() is None, "the set is collected")


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_callback_does_not_keep_a_discarded_set(client: fencelock.Client, name: str) -> None:
    def discard() -> weakref.ref[fencelock.Lease]:
        leases = three(client, name).acquire()
        leases.on_lost(lambda _: leases.release())
        return weakref.ref(leases[0])

    first = discard()
    gc.collect()
    assert first() is None


def test_a_wait_for_an_intact_lock_of_the_own_set_is_refused(
    client: fencelock.Client, name: str
) -> None:
    with pytest.raises(LockLostError), three(client, name) as leases:
        lose(client, leases[0])
        with client.lock(name), pytest.raises(fencelock.WouldDeadlockError):
            client.lock(leases[1].name).acquire(HANG_LIMIT)
        client.lock(leases[0].name).acquire(HANG_LIMIT).release()


def test_a_program_can_combine_its_own_leases(client: fencelock.Client, name: str) -> None:
    with fencelock.Leases(client.lock(f"{name}-{at}").acquire() for at in range(2)) as leases:
        assert leases.is_held()
    assert not any(lease.is_held() for lease in leases)


def test_names_stand_for_locks(client: fencelock.Client, name: str) -> None:
    with client.lock_all([name, client.lock(f"{name}-2", ttl=LONG)]) as (one, other):
        assert (one.name, other.name) == (name, f"{name}-2")
        assert one.remaining() <= client.lock(name).ttl
    with pytest.raises(InvalidArgumentError, match="single name"):
        client.lock_all("ab")
    with pytest.raises(InvalidArgumentError, match="named twice"):
        client.lock_all([name, client.lock(name)])
    nested: Any = [[str(at) for at in range(10_000)]]
    with pytest.raises(InvalidArgumentError) as raised:
        client.lock_all(nested)
    assert len(str(raised.value)) < 500


def test_a_fenced_file_takes_one_lease(client: fencelock.Client, name: str, tmp_path: Path) -> None:
    with three(client, name) as leases, pytest.raises(InvalidArgumentError, match="one lease"):
        fencelock.FencedFile(tmp_path / "file", leases)
