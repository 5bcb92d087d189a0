"""A lock that the holding thread can enter again.

The `RLock` excludes the other threads, and the lease excludes other processes.

- Create one `ReentrantLock` object per lock name, and share it among your threads. The outermost
  `with` releases the lease.
- A call can wait twice as long as its `timeout`, which is in seconds. It waits first for other
  threads, and then for other processes. Either wait raises a `TimeoutError` if it times out.
  Waiting threads don't necessarily get the lock in order of arrival.
- Don't use this class in asyncio. All tasks in an event loop share one thread, so they could all
  enter the lock at once.
"""

import threading
from collections.abc import Iterator
from contextlib import contextmanager

import fencelock


class ReentrantLock:
    def __init__(self, lock: fencelock.Lock) -> None:
        self._lock = lock
        self._threads = threading.RLock()
        self._lease: fencelock.Lease | None = None

    @contextmanager
    def hold(self, timeout: float) -> Iterator[fencelock.Lease]:
        if not self._threads.acquire(timeout=timeout):
            raise TimeoutError(f"another thread is using {self._lock.name}")
        outer = self._lease
        try:
            if outer is None:
                with self._lock.acquire(timeout=timeout) as self._lease:
                    yield self._lease
            else:
                outer.check()
                yield outer
        finally:
            self._lease = outer
            self._threads.release()


with fencelock.connect() as client:
    invoice = ReentrantLock(client.lock("invoice-17"))
    with invoice.hold(timeout=5) as first, invoice.hold(timeout=5) as second:
        assert first is second
