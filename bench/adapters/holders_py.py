"""fencelock and redis-py's Lock for bench/second_holders.py: `holders_py.py fencelock|redis-py`."""

import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.metadata import version

NAME = "invoice"
POLL_S = 0.1
# redis-py doesn't renew a lock, so its TTL must outlast the work.
REDIS_PY_TTL_S = 120

# Each library is imported where it is used, as it has a virtual environment of its own.

Release = Callable[[], object]
# Tries to take the lock. Returns the call that releases it, or None if it is taken.
Attempt = Callable[[], Release | None]


def connect_fencelock(url: str) -> Attempt:
    import fencelock

    lock = fencelock.connect(url).lock(NAME)
    return lambda: lease.release if (lease := lock.try_acquire()) else None


def connect_redis_py(url: str) -> Attempt:
    import redis

    lock = redis.Redis.from_url(url).lock(NAME, timeout=REDIS_PY_TTL_S)
    return lambda: lock.release if lock.acquire(blocking=False) else None


def hold(attempt: Attempt) -> Release:
    return attempt() or sys.exit("the free lock was not granted")


def succeeds(release: Release) -> bool:
    with suppress(Exception):
        release()
        return True
    return False


def poll(attempt: Attempt, grants: list[Release]) -> None:
    while not grants:
        with suppress(Exception):  # The server is down, or grants nothing yet.
            if release := attempt():
                grants.append(release)
        time.sleep(POLL_S)


def main() -> None:
    package, connect = {
        "fencelock": ("fencelock", connect_fencelock),
        "redis-py": ("redis", connect_redis_py),
    }[sys.argv[1]]
    attempts: list[Attempt] = []
    releases: list[Release] = []
    grants: list[list[Release]] = []
    for line in sys.stdin:
        reply: list[object] = []
        match line.split():
            case ["hello"]:
                reply = [f"version={version(package)}"]
            case ["connect", *urls]:
                with ThreadPoolExecutor(len(urls)) as threads:
                    attempts = list(threads.map(connect, urls))
            case ["hold"]:
                releases = [hold(attempt) for attempt in attempts]
            case ["release"]:
                reply = [int(succeeds(release)) for release in releases]
            case ["poll"]:
                grants = [[] for _ in attempts]
                for arguments in zip(attempts, grants, strict=True):
                    threading.Thread(target=poll, args=arguments, daemon=True).start()
            case ["granted"]:
                reply = [len(granted) for granted in grants]
            case _:
                sys.exit(f"unknown request: {line}")
        print("ok", *reply, flush=True)


main()
