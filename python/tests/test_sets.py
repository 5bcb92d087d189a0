"""The releases of several leases are sent together."""

from __future__ import annotations

import asyncio
from contextlib import ExitStack

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Run, Server, paused_until_ended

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
        expected = fencelock.LockLostError if is_scope else fencelock.NotHeldError
        with paused_until_ended(own_server, leases), pytest.raises(expected) as raised:
            end()
        assert raised.value.lock == ("c" if is_scope else "d")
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
            expected = fencelock.LockLostError if is_scope else fencelock.NotHeldError
            with paused_until_ended(own_server, leases), pytest.raises(expected) as raised:
                await (leases.__aexit__(None, None, None) if is_scope else leases.release())
            assert raised.value.lock == ("c" if is_scope else "d")
            assert await client.list() == []

    run(main())


def test_a_loss_cancels_the_block_of_the_largest_set() -> None:
    async def lose(client: fencelock.aio.Client) -> None:
        async with client.lock_all(client.lock(f"set-{at}", ttl=LONG) for at in range(10_000)):
            await client.force_release("set-5000")
            await asyncio.sleep(HANG_LIMIT)

    async def main() -> None:
        async with fencelock.aio.connect("memory:", response_timeout=LONG) as client:
            with pytest.raises(fencelock.LockLostError, match="set-5000"):
                await lose(client)
            assert await client.list("set-*") == []

    asyncio.run(main())
