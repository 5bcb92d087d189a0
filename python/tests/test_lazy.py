"""Lazy clients, which can be created at import time without a server."""

import asyncio
import itertools
from collections.abc import Callable

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Server


def test_a_lazy_client_needs_a_server_only_when_it_is_used(own_server: Server) -> None:
    own_server.kill()
    client = fencelock.connect(own_server.url, lazy=True)
    lock = client.lock("x")
    with pytest.raises(fencelock.UnavailableError):
        lock.acquire(timeout=0.5)
    own_server.start()
    own_server.skip_first_pause()
    with lock.acquire(timeout=HANG_LIMIT) as lease:
        assert lease.is_held()
    client.close()


def test_a_lazy_client_of_asyncio_is_made_without_an_event_loop(own_server: Server) -> None:
    own_server.kill()
    client = fencelock.aio.connect(own_server.url, lazy=True)
    assert isinstance(client, fencelock.aio.Client)

    async def main() -> None:
        assert await client is client
        with pytest.raises(fencelock.UnavailableError):
            await client.lock("x").acquire(timeout=0.5)
        own_server.start()
        own_server.skip_first_pause()
        async with client, client.lock("x") as lease:
            assert lease.is_held()

    asyncio.run(main())


@pytest.mark.parametrize("connect", [fencelock.connect, fencelock.aio.connect])
def test_invalid_options_are_rejected_at_once(connect: Callable[..., object]) -> None:
    for url in ["", "http://h", "redis://h/one"]:
        with pytest.raises(fencelock.InvalidArgumentError):
            connect(url, lazy=True)
    with pytest.raises(fencelock.InvalidArgumentError):
        connect("memory:", lazy=True, connect_timeout=0)
    with pytest.raises(fencelock.InvalidArgumentError, match="lazy"):
        connect("memory:", lazy="yes")


def test_lock_all_rejects_an_infinite_iterable() -> None:
    client = fencelock.connect("memory:", lazy=True)
    with pytest.raises(fencelock.InvalidArgumentError, match="10,000"):
        client.lock_all(client.lock(f"{number}") for number in itertools.count())
