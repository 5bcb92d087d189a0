"""A dependency as projects write it by hand."""

import os
from collections.abc import Iterator

import redis
from fastapi import HTTPException

r = redis.Redis.from_url(os.environ["REDIS_URL"])


def invoice_lock(number: int) -> Iterator[None]:
    lock = r.lock(f"invoice-{number}", timeout=60, blocking_timeout=0.5, thread_local=False)
    if not lock.acquire():
        raise HTTPException(409)
    try:
        yield
    finally:
        lock.release()
