"""`cache.lock` of django-redis, django-valkey and Django's own cache."""

from collections.abc import Callable

import pytest

from conftest import Program

# Django's settings are global, so the test runs in its own process.
CACHES = """
from unittest import TestCase
import asyncio, os, sys
from django.conf import settings
from django.core.cache import caches
import fencelock, redis

url, name = os.environ["FENCELOCK_URL"], sys.argv[1]
REDIS, VALKEY = "django_redis.cache.RedisCache", "django_valkey.cache.ValkeyCache"

def cache(backend, client=None, **more):
    options = {"CLIENT_CLASS": client} if client else {}
    return {"BACKEND": backend, "LOCATION": url, "KEY_PREFIX": "shop", "OPTIONS": options} | more

class OwnLock(redis.lock.Lock):
    pass

class OwnRedis(redis.Redis):
    def lock(self, *args, **options):
        return super().lock(*args, lock_class=OwnLock, **options)

own_class = cache(REDIS, "fencelock.django.redis.DefaultClient")
own_class["OPTIONS"]["REDIS_CLIENT_CLASS"] = "__main__.OwnRedis"
shards = [url, url.removesuffix("0") + "1"]
memory = fencelock.connect("memory:")
settings.configure(CACHES={
    "old": cache(REDIS),
    "default": cache(REDIS, "fencelock.django.redis.DefaultClient"),
    "own class": own_class,
    "herd": cache(REDIS, "fencelock.django.redis.HerdClient"),
    "valkey": cache(VALKEY, "fencelock.django.valkey.DefaultClient"),
    "own": cache("fencelock.django.cache.RedisCache"),
    "old shards": cache(REDIS, "django_redis.client.ShardClient", LOCATION=shards),
    "shards": cache(REDIS, "fencelock.django.redis.ShardClient", LOCATION=shards),
    "async": cache(
        "django_valkey.async_cache.cache.AsyncValkeyCache",
        "fencelock.django.valkey.AsyncDefaultClient",
        # django-valkey keeps one pool for each URL, and the other cache's pool is synchronous.
        LOCATION=f"{url}?socket_timeout=60",
    ),
    "memory": cache(REDIS, "fencelock.django.redis.DefaultClient", FENCELOCK_CLIENT=memory),
    "renewed": cache(REDIS, "fencelock.django.redis.DefaultClient", FENCELOCK_RENEW=True),
    "own renewed": cache("fencelock.django.cache.RedisCache", FENCELOCK_RENEW=True),
    "own memory": cache("fencelock.django.cache.RedisCache", FENCELOCK_CLIENT=memory),
})

def exclude(old, new, key):
    with caches[new].lock(key, 7, 60) as lock:
        assert lock.fence > 0 and lock.timeout == 60, new
        assert not caches[old].lock(key, version=7).acquire(blocking=False), new
    with caches[old].lock(key):
        assert not caches[new].lock(key, blocking=False).acquire(), new

for new in ("default", "herd", "valkey", "own"):
    exclude("old", new, name)
for number in range(8):
    exclude("old shards", "shards", f"{name}{number}")
exclude("memory", "own memory", name)
for new, has_expiry in (("default", False), ("renewed", True), ("own renewed", True)):
    with caches[new].lock(name) as lock:
        assert (lock.redis.pttl(lock.name) > 0) == has_expiry, new
for new in ("renewed", "own renewed"):
    with TestCase().assertRaisesRegex(fencelock.InvalidArgumentError, "FENCELOCK_RENEW"):
        caches[new].lock(name, timeout=60).acquire()
assert type(caches["own class"].lock(name)) is OwnLock

async def main():
    async with await caches["async"].lock(name, timeout=60) as lock:
        assert lock.fence > 0
        assert not caches["old"].lock(name).acquire(blocking=False)
        assert not caches["memory"].lock(name).locked()

asyncio.run(main())
"""


@pytest.mark.server
def test_each_cache_keeps_its_keys(program: Callable[[str], Program]) -> None:
    assert program(CACHES).end() == (0, "")
