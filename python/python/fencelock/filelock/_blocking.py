"""`FileLock`, for threads."""

from __future__ import annotations

import contextlib
import os
import threading
import time
import warnings
from collections.abc import Callable
from typing import Generic, Self, TypeVar, cast

from fencelock.client import Client
from fencelock.errors import AcquireTimeoutError, FencelockError, WouldDeadlockError
from fencelock.filelock import _holds
from fencelock.filelock._base import BaseFileLock, count_as_filelocks
from fencelock.filelock._waits import Wait
from fencelock.lease import Lease

LockT = TypeVar("LockT", bound="FileLock")


class AcquireReturnProxy(Generic[LockT]):
    """The result of `acquire`. A `with` releases the lock at its end, and does not acquire it."""

    def __init__(self, lock: LockT) -> None:
        """Made by `acquire`."""
        self.lock = lock

    def __enter__(self) -> LockT:
        """Returns the lock."""
        return self.lock

    def __exit__(self, *_raised: object) -> None:
        """Releases the lock."""
        self.lock.release()


class FileLock(BaseFileLock, contextlib.ContextDecorator):
    """filelock's `FileLock`: a context manager and a decorator. `BaseFileLock` has the options."""

    _client_kind = Client

    def acquire(
        self,
        timeout: float | None = None,
        poll_interval: float | None = None,
        *,
        poll_intervall: float | None = None,
        blocking: bool | None = None,
        cancel_check: Callable[[], bool] | None = None,
    ) -> AcquireReturnProxy[Self]:
        """Acquires the lock, or counts one more acquire if it is held.

        Args:
            timeout: The longest wait in seconds; negative: no limit. Default: the lock's.
            poll_interval: The seconds between looks at a holder outside the store.
            poll_intervall: filelock's deprecated name of `poll_interval`.
            blocking: False makes one attempt. Default: the lock's.
            cancel_check: A function that ends the wait by returning True. It is called after each
                `poll_interval`, and the caller then joins the queue anew.

        Raises:
            Timeout: The lock was still taken at the end of the wait.
            WouldDeadlockError: This thread holds the file by another object. It is a
                `RuntimeError`.
            OSError: The file can't be opened or locked.
            FencelockError: The store of the given `client` can't be used.
        """
        if poll_intervall is not None:
            warnings.warn("use poll_interval instead of poll_intervall", DeprecationWarning, 2)
            poll_interval = poll_intervall
        wait = self._wait(timeout, poll_interval, blocking, cancel_check)
        gate = self._gate(threading.RLock)
        while not gate.acquire(timeout=wait.pause()):
            wait.check()
        try:
            if self._state.releasing == os.getpid():
                raise WouldDeadlockError(
                    f"lock {self._lock_file!r}: a signal handler has interrupted its release, and "
                    "would wait for it; set a flag in the handler, and acquire after it"
                )
            if not self._enter_again():
                self._take(wait)
        finally:
            gate.release()
        return AcquireReturnProxy(self)

    def _take(self, wait: Wait) -> None:
        path = self._path(wait)
        while True:
            lease = self._queue(path, wait)
            try:
                while lease is None or lease.is_held():
                    if self._try_file(path, lease):
                        return
                    wait.check()
                    time.sleep(wait.pause())
            finally:
                if lease is not None and not self.is_locked:
                    _release(lease)

    def _queue(self, path: str, wait: Wait) -> Lease | None:
        """Waits for the lease of a path. Returns None if the default store can't be used."""
        name = _holds.lock_name(path)
        while True:
            try:
                if self._client is not None:
                    return cast("Client", self._client).lock(name).acquire(wait.in_queue())
                lock = _holds.without_retries(_holds.default_client(Client).lock(name))
                return lock.acquire(wait.in_queue())
            except AcquireTimeoutError:
                wait.check()
            except FencelockError as error:
                self._do_without_store(error)
                return None

    def release(self, force: bool = False) -> None:
        """Counts a release, and frees the lock at the last one. Without a hold, it does nothing.

        Args:
            force: Whether to free the lock, however often it was acquired, and also for a thread
                that has ended.
        """
        if not self.is_locked and not (force and self.is_thread_local()):
            return
        with self._gate(threading.RLock):
            try:
                self._state.releasing = os.getpid()
                lease = self._leave(force)
                if lease is not None:
                    _release(cast("Lease", lease))
            finally:
                self._state.releasing = 0

    def __enter__(self) -> Self:
        """Acquires the lock."""
        self.acquire()
        return self

    def __exit__(self, *_raised: object) -> None:
        """Releases the lock."""
        self.release()


count_as_filelocks(FileLock)


def _release(lease: Lease) -> None:
    # A loss has done no harm, as the file was locked. The engine repeats a release that fails.
    with contextlib.suppress(FencelockError):
        lease.release()
