"""mithril-locks' Lock on its Redis backend: with a fence; not renewed, as is its default.

It wants an older redis-py than the other contenders, so it has an environment of its own.
"""

import logging
import sys

import redis
import structlog  # type: ignore[import-not-found]
from mithril import Lock  # type: ignore[import-not-found]
from mithril.backends import RedisBackend  # type: ignore[import-not-found]
from py_serve import serve
from redis.utils import HIREDIS_AVAILABLE

# mithril's default sleep between two attempts, to which it adds random jitter.
POLL_MS = 100


def main() -> None:
    if not HIREDIS_AVAILABLE:
        sys.exit("hiredis is missing; without it redis-py would be shown slower than it is")
    # mithril would log each lock to stdout, where the runner reads replies.
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(logging.ERROR))
    backend = RedisBackend(redis.Redis.from_url(sys.argv[1], max_connections=10_000))

    def fresh(name: str) -> None:
        with Lock(name, backend=backend):
            pass

    # A Lock object can be acquired only once.
    def acquire(name: str) -> Lock:
        lock = Lock(name, backend=backend, ttl=10, timeout=3600)
        lock.acquire()
        return lock

    serve("mithril", acquire, Lock.release, POLL_MS, fresh=fresh)


main()
