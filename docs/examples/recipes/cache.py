"""Fills a cache once. Also copy clients.py.

One caller computes a missing value. The other callers wait for a read lock. So they all continue as
soon as the value is ready. In Python, a local semaphore admits only eight callers per key at a
time, because hundreds of callers would compete for the GIL and for connections.

The write lock has `until_commit=False`, as `compute` may query in the caller's transaction. That
transaction would keep the lock, and other callers would wait for its commit.

What can go wrong:

- Outage: `cached` fails with an error from your Redis client or from fencelock. It doesn't call
  `compute`, so cache misses don't flood your database.
- If the lease is lost during `compute`, `cached` raises `LockLostError`. The computed value is not
  stored, because the cache may already hold a newer value.
- Crash, or an error in `compute`: one waiter takes over, and computes the value. Each of the other
  waiters then takes the lock in turn, and reads the value.
- If `compute` is slow, a caller that waits 30 s for the lock gets an `AcquireTimeoutError`. A
  caller that is still waiting for the local semaphore (`gate`) gets a `TimeoutError` instead.
"""

from collections.abc import Callable
from threading import Semaphore
from typing import cast
from weakref import WeakValueDictionary

import fencelock
from clients import locks, r

gates: WeakValueDictionary[str, Semaphore] = WeakValueDictionary()


def read(key: str) -> str | None:
    return cast("str | None", r.get(key))  # the client decodes its responses


def cached(key: str, compute: Callable[[], str]) -> str:
    gate = gates.setdefault(key, Semaphore(8))
    if not gate.acquire(timeout=30):
        raise TimeoutError(f"{key} is still being computed")
    try:
        return fill(key, compute) if (value := read(key)) is None else value
    finally:
        gate.release()


def fill(key: str, compute: Callable[[], str]) -> str:
    lock = locks.lock(f"fill:{key}", ttl=10, until_commit=False)
    if (lease := lock.try_acquire()) is None:
        reader = locks.lock(lock.name, ttl=10, shared=True)
        with reader.acquire(timeout=30):
            if (value := read(key)) is not None:
                return value
        lease = lock.acquire(timeout=30)  # the holder has failed
    with lease:
        if (value := read(key)) is None:  # an earlier holder may have stored it
            value = compute()
            fencelock.fenced(r, lease).run(("SET", key, value, "EX", 300))
        return value
