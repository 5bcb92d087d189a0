"""fencelock and redis-py's Lock for bench/second_holders.py: `holders_py.py fencelock|redis-py`."""

import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.metadata import version

NAME = "invoice"
FREE_NAME = "report"
POLL_S = 0.1
# redis-py doesn't renew a lock, so its TTL must outlast the work.
REDIS_PY_TTL_S = 120

# Each library is imported where it is used, as it has a virtual environment of its own.

Release = Callable[[], object]
# Tries to take the lock of this name. Returns the call that releases it, or None if it is taken.
Attempt = Callable[[str], Release | None]


def connect_fencelock(url: str) -> Attempt:
    import fencelock

    client = fencelock.connect(url)
    return lambda name: lease.release if (lease := client.lock(name).try_acquire()) else None


def connect_redis_py(url: str) -> Attempt:
    import redis

    client = redis.Redis.from_url(url)

    def attempt(name: str) -> Release | None:
        lock = client.lock(name, timeout=REDIS_PY_TTL_S)
        return lock.release if lock.acquire(blocking=False) else None

    return attempt


def hold(attempt: Attempt) -> Release:
    return attempt(NAME) or sys.exit("the free lock was not granted")


def succeeds(release: Release) -> bool:
    with suppress(Exception):
        release()
        return True
    return False


def poll(attempt: Attempt, grants: list[Release], name: str = NAME) -> None:
    while True:
        with suppress(Exception):  # The server is down, or grants nothing yet.
            if release := attempt(name):
                grants.append(release)
                return
        time.sleep(POLL_S)


def time_free_lock(attempt: Attempt, begun: float, times: list[float]) -> None:
    grants: list[Release] = []
    poll(attempt, grants, FREE_NAME)
    times.append(time.monotonic() - begun)
    succeeds(grants[0])


def join(
    connect: Callable[[str], Attempt], url: str, grants: list[Release], times: list[float]
) -> None:
    begun = time.monotonic()
    attempt = connect(url)
    threading.Thread(target=poll, args=(attempt, grants), daemon=True).start()
    time_free_lock(attempt, begun, times)


def main() -> None:
    package, connect = {
        "fencelock": ("fencelock", connect_fencelock),
        "redis-py": ("redis", connect_redis_py),
    }[sys.argv[1]]
    attempts: list[Attempt] = []
    releases: list[Release] = []
    grants: list[list[Release]] = []
    times: list[float] = []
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
            case ["time", index]:
                timed = (attempts[int(index)], time.monotonic(), times)
                threading.Thread(target=time_free_lock, args=timed, daemon=True).start()
            case ["join", url]:
                grants.append([])
                joining = (connect, url, grants[-1], times)
                threading.Thread(target=join, args=joining, daemon=True).start()
            case ["times"]:
                reply = list(times)
            case _:
                sys.exit(f"unknown request: {line}")
        print("ok", *reply, flush=True)


main()
