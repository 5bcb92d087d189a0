"""A Python drop-in, or the library that it replaces: drop_ins.py LIBRARY old|drop-in URL.

Both sides run the same code, except for the lines that docs/migrate/python.md changes. Imports
are local, so that a process has only its own library's objects for the garbage collector to scan.
"""

import asyncio
import functools
import importlib
import os
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import py_serve
import py_serve_aio

MakeLock = Callable[[str], Any]


def redis_locks(module: str, url: str, is_drop_in: bool) -> MakeLock:
    """Returns the locks of redis-py or valkey-py, which have no expiry by default."""
    client = importlib.import_module(module).from_url(url)
    lock_class = importlib.import_module(f"fencelock.{module}").Lock if is_drop_in else None
    return lambda name: client.lock(name, timeout=10, lock_class=lock_class)


def django_locks(url: str, is_drop_in: bool) -> MakeLock:
    client = "fencelock.django.redis" if is_drop_in else "django_redis.client"
    options = {"CLIENT_CLASS": f"{client}.DefaultClient"}
    default = {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": url, "OPTIONS": options}
    importlib.import_module("django.conf").settings.configure(CACHES={"default": default})
    cache = importlib.import_module("django.core.cache").cache
    return lambda name: cache.lock(name, timeout=10)


def file_locks(class_name: str, url: str, is_drop_in: bool) -> MakeLock:
    # The drop-in would otherwise keep its queue in the user's own store.
    os.environ["FENCELOCK_URL"] = url
    folder = Path(url.removeprefix("file:")).parent
    module = importlib.import_module("fencelock.filelock" if is_drop_in else "filelock")
    lock_class = getattr(module, class_name)
    return lambda name: lock_class(f"{folder}/{name}.filelock")


BLOCKING: dict[str, Callable[[str, bool], MakeLock]] = {
    "redis-py": functools.partial(redis_locks, "redis"),
    "valkey-py": functools.partial(redis_locks, "valkey"),
    "django-redis": django_locks,
    "filelock": functools.partial(file_locks, "FileLock"),
}
ASYNCHRONOUS: dict[str, Callable[[str, bool], MakeLock]] = {
    "redis-aio": functools.partial(redis_locks, "redis.asyncio"),
    "valkey-aio": functools.partial(redis_locks, "valkey.asyncio"),
    "filelock-aio": functools.partial(file_locks, "AsyncFileLock"),
}


def main() -> None:
    library, side, url = sys.argv[1:]
    make_lock = (BLOCKING | ASYNCHRONOUS)[library](url, side == "drop-in")

    def fresh(name: str) -> None:
        with make_lock(name):
            pass

    async def fresh_async(name: str) -> None:
        async with make_lock(name):
            pass

    if library in BLOCKING:
        py_serve.serve_fresh(library, fresh)
    else:
        asyncio.run(py_serve_aio.serve_fresh(library, fresh_async))


main()
