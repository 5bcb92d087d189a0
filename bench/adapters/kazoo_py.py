"""kazoo's Lock, at its defaults (a session of 10 s)."""

import functools
import sys
import threading
from urllib.parse import urlparse

from kazoo.client import KazooClient  # type: ignore[import-untyped]
from kazoo.recipe.lock import Lock  # type: ignore[import-untyped]
from py_serve import serve


def main() -> None:
    url = urlparse(sys.argv[1])
    client = KazooClient(hosts=url.netloc + url.path)
    client.start()

    # One lock object per thread, because a held one can't be acquired again.
    @functools.cache
    def described(name: str, _thread: int) -> Lock:
        return client.Lock(f"/{name}")

    def acquire(name: str) -> Lock:
        lock = described(name, threading.get_ident())
        lock.acquire()
        return lock

    serve("kazoo", acquire, Lock.release)


main()
