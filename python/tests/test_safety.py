"""The options for a server that can't keep a lock, and for the recovery pause."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest
import redis
import redis.asyncio

import fencelock
import fencelock.redis
import fencelock.redis.asyncio
from conftest import HANG_LIMIT, Server, eventually
from fencelock import InvalidArgumentError, UnsupportedError, aio

PATIENT: dict[str, Any] = {"connect_timeout": HANG_LIMIT, "response_timeout": HANG_LIMIT}


@pytest.fixture
def evicting(own_server: Server) -> Iterator[redis.Redis]:
    """A client of a server that may evict any key."""
    with redis.Redis("127.0.0.1", own_server.port) as raw:
        raw.config_set("maxmemory", "100mb")
        raw.config_set("maxmemory-policy", "allkeys-lru")
        yield raw


def test_an_evicting_server_needs_the_option(evicting: redis.Redis) -> None:
    with pytest.raises(UnsupportedError, match="allkeys-lru"):
        fencelock.connect(evicting, **PATIENT)
    with (
        fencelock.connect(evicting, lazy=True, **PATIENT) as client,
        pytest.raises(UnsupportedError, match="allkeys-lru"),
    ):
        client.lock("a").acquire()
    with fencelock.connect(evicting, danger_accept_unsafe_server=True, **PATIENT) as client:
        client.lock("a").acquire().release()


def test_aio_passes_both_options_on(evicting: redis.Redis) -> None:
    async def main() -> None:
        async with aio.connect(evicting, danger_accept_unsafe_server=True, **PATIENT) as client:
            await (await client.lock("a").acquire()).release()
        with pytest.raises(InvalidArgumentError, match="recovery_pause"):
            aio.connect(evicting, recovery_pause=2, lazy=True).lock("a", ttl=3)

    asyncio.run(main())


def test_no_ttl_may_exceed_the_recovery_pause(server: Server) -> None:
    with fencelock.connect(server.url, recovery_pause=2, lazy=True) as client:
        client.lock("a", ttl=2)
        with pytest.raises(InvalidArgumentError, match="recovery_pause"):
            client.lock("a", ttl=3)
    with pytest.raises(InvalidArgumentError, match="different values for recovery_pause"):
        fencelock.connect(f"{server.url}?recovery_pause=2s", recovery_pause=0, lazy=True)


@pytest.mark.parametrize(
    ("option", "value"),
    [
        ("recovery_pause", -1),
        ("recovery_pause", 0.5),
        ("recovery_pause", False),
        ("danger_accept_unsafe_server", "false"),
    ],
)
def test_a_bad_value_names_its_option(server: Server, option: str, value: object) -> None:
    options: dict[str, Any] = {option: value}
    with pytest.raises(InvalidArgumentError, match=option):
        fencelock.connect(server.url, lazy=True, **options)


@pytest.mark.parametrize("options", [{"timeout": 300}, {}, {"renew": True}])
def test_the_drop_in_locks_on_an_evicting_server(
    evicting: redis.Redis, options: dict[str, Any]
) -> None:
    with fencelock.redis.Lock(evicting, "a", **options):
        assert evicting.exists("a")


def test_a_renewed_drop_in_is_owned_after_eviction(
    evicting: redis.Redis, own_server: Server
) -> None:
    evicting.config_set("maxmemory-policy", "volatile-lru")

    def evict() -> None:
        evicting.config_set("maxmemory", "1")
        eventually(lambda: not evicting.exists("a"), "the lock's key is evicted")

    with fencelock.redis.Lock(evicting, "a", renew=True) as lock:
        other = fencelock.redis.Lock(evicting, "a", renew=True)
        for is_held in (lock.owned, lock.locked, other.locked):
            evict()
            assert is_held()
    assert not lock.locked()
    evicting.config_set("maxmemory", "100mb")

    async def main() -> None:
        async with (
            redis.asyncio.Redis(host="127.0.0.1", port=own_server.port) as raw,
            fencelock.redis.asyncio.Lock(raw, "a", renew=True) as lock,
        ):
            for is_held in (lock.owned, lock.locked):
                evict()
                assert await is_held()

    asyncio.run(main())


@pytest.mark.ci
@pytest.mark.usefixtures("evicting")
def test_only_celerys_drop_ins_run_on_an_evicting_server(own_server: Server) -> None:
    from celery import Celery

    from fencelock.celery import LockedTask
    from fencelock.celery._queued import QueuedTask

    def report(task: LockedTask) -> bool:
        return task.lease.is_held()

    def run(base: type[LockedTask]) -> object:
        app = Celery(set_as_current=False)
        with fencelock.connect(own_server.url, lazy=True, **PATIENT) as client:
            options: dict[str, Any] = {"base": base, "lock_client": client, "shared": False}
            return app.task(bind=True, **options)(report).apply().get()

    assert run(QueuedTask)
    with pytest.raises(UnsupportedError, match="allkeys-lru"):
        run(LockedTask)
