"""Charges each invoice once, and sends at most one reminder an hour."""

import os

import redis

r = redis.Redis.from_url(os.environ["REDIS_URL"])


def lock(name: str, timeout: float) -> redis.lock.Lock:
    return r.lock(name, timeout=timeout)


def charge(invoice: int) -> None:
    with lock(f"invoice:{invoice}", timeout=60):
        if not r.exists(f"paid:{invoice}"):
            r.incr(f"charges:{invoice}")
            r.set(f"paid:{invoice}", 1)


def may_remind(invoice: int) -> bool:
    return bool(lock(f"reminder:{invoice}", timeout=3600).acquire(blocking=False))
