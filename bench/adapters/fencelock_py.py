"""fencelock's synchronous Python API, at its defaults (TTL 10 s, renewed)."""

import functools
import sys
import time

import fencelock
from py_serve import Keep, serve


def main() -> None:
    # `maturin develop` points into the source tree, and builds without optimisation.
    if "site-packages" not in fencelock.__file__:
        sys.exit("fencelock is a development install; pip install ./python makes a release build")
    client = fencelock.connect(sys.argv[1])

    def fresh(name: str) -> None:
        with client.lock(name):
            pass

    @functools.cache
    def described(name: str) -> fencelock.Lock:
        return client.lock(name, ttl=10)

    def acquire(name: str) -> fencelock.Lease:
        return described(name).acquire()

    def take(name: str, ttl: float) -> fencelock.Lease:
        return client.lock(name, ttl=ttl).acquire()

    def scopes(name: str, count: int) -> list[int]:
        lock, samples = client.lock(name, confirm_release=False), []
        for _ in range(count):
            start = time.monotonic_ns()
            with lock:
                pass
            samples.append(time.monotonic_ns() - start)
        return samples

    keep = Keep(take, fencelock.Lease.is_held)
    release = fencelock.Lease.release
    serve("fencelock-python", acquire, release, keep=keep, scopes=scopes, fresh=fresh)


main()
