"""The drop-ins in a project whose tests use fakeredis."""

import asyncio
import importlib
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import redis

import fencelock
from conftest import Program

# The environments of other Python versions lack these packages. The main one must have them.
IS_REQUIRED = Path(sys.prefix).name == ".venv"
load: Callable[[str], Any] = importlib.import_module if IS_REQUIRED else pytest.importorskip
load("lupa")
fakeredis = load("fakeredis")

KINDS = [("FakeRedis", "redis"), ("FakeValkey", "valkey")]


@pytest.mark.parametrize(("fake", "library"), KINDS)
def test_the_key_is_in_the_fake(fake: str, library: str) -> None:
    theirs = getattr(fakeredis, fake)(server=fakeredis.FakeServer())
    lock = theirs.lock("a", timeout=60, lock_class=getattr(fencelock, library).Lock)
    with lock:
        first = lock.fence
        assert (theirs.keys(), theirs.get("a")) == ([b"a"], lock.local.token)
        assert (lock.owned(), lock.locked(), lock.reacquire(), lock.extend(600)) == (True,) * 4
        assert theirs.ttl("a") > 600
        assert not lock.acquire(blocking_timeout=0.01)
        assert lock.fence == first
    assert not theirs.keys()
    with pytest.raises(Exception, match="read its fence"):
        _ = lock.fence
    with lock:
        assert lock.fence > first
    # The fake must reject whatever a real server's lock rejects.
    with pytest.raises(fencelock.InvalidArgumentError, match="fl1-"):
        lock.acquire(token="fl1-mine")
    assert lock.acquire(token="mine")
    assert theirs.get("a") == b"mine"


@pytest.mark.parametrize(("fake", "library"), KINDS)
def test_the_async_lock_works_on_the_fake(fake: str, library: str) -> None:
    async def main() -> None:
        theirs = getattr(fakeredis, fake.replace("Fake", "FakeAsync"))(
            server=fakeredis.FakeServer()
        )
        lock = theirs.lock("a", timeout=60, lock_class=getattr(fencelock, library).asyncio.Lock)
        async with lock:
            first = lock.fence
            assert await theirs.get("a") == lock.local.token
            assert await lock.extend(1)
            assert not await lock.acquire(blocking=False, sleep=1)
        async with lock:
            assert lock.fence > first
        await theirs.aclose()

    asyncio.run(main())


def test_a_mock_may_wrap_the_fake() -> None:
    theirs = fakeredis.FakeRedis(server=fakeredis.FakeServer())
    with fencelock.redis.Lock(mock.Mock(wraps=theirs), "a"):
        assert theirs.exists("a")
    assert not theirs.exists("a")


def test_a_fake_client_with_a_real_pool_uses_the_server(raw: redis.Redis, name: str) -> None:
    theirs: Any = fakeredis.FakeRedis(connection_pool=raw.connection_pool)
    with theirs.lock(name, lock_class=fencelock.redis.Lock):
        assert raw.exists(f"{{{name}}}:fl:f")


DJANGO = """
import os, fakeredis, redis
from django.conf import settings
from django.core.cache import caches

url, fake = os.environ["FENCELOCK_URL"], {"connection_class": fakeredis.FakeRedisConnection}
options = {"CLIENT_CLASS": "fencelock.django.redis.DefaultClient", "CONNECTION_POOL_KWARGS": fake}
settings.configure(CACHES={
    "default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url, "OPTIONS": options},
    "own": {"BACKEND": "fencelock.django.cache.RedisCache", "LOCATION": url, "OPTIONS": fake},
})
for cache in caches.all():
    with cache.lock("faked") as lock, redis.Redis.from_url(url) as real:
        assert lock.fence > 0 and cache.has_key("faked") and not real.exists(lock.name)
"""


@pytest.mark.server
def test_django_caches_work_on_the_fake(program: Callable[[str], Program]) -> None:
    assert program(DJANGO).end() == (0, "")
