"""`FileLock`, for threads."""

import contextlib
import os
import threading
import time
import warnings
from collections.abc import Callable
from typing import Self, cast

from fencelock._scopes._tracking import CallerId, current_caller
from fencelock.client import Client
from fencelock.errors import AcquireTimeoutError, FencelockError, WouldDeadlockError
from fencelock.filelock import _holds
from fencelock.filelock._base import BaseFileLock, register_with_filelock
from fencelock.filelock._waits import Deadline
from fencelock.lease import Lease
from fencelock.lock import Lock


class AcquireReturnProxy[LockT: FileLock]:
    """The result of `acquire`. A `with` releases the lock at its end, and does not acquire it."""

    def __init__(self, lock: LockT) -> None:
        """Not for direct use: call `acquire`."""
        self.lock = lock
        """The lock that was acquired."""

    def __enter__(self) -> LockT:
        """Returns the lock."""
        return self.lock

    def __exit__(self, *_raised: object) -> None:
        """Releases the lock."""
        self.lock.release()


class FileLock(BaseFileLock, contextlib.ContextDecorator):
    """filelock's `FileLock`: a context manager and a decorator. `BaseFileLock` has the options.

    Differences from filelock:
        - If you need `SoftFileLock` or `ReadWriteLock`, keep using filelock. On a file system
          without locks, the drop-in raises an `OSError` instead of switching to `SoftFileLock`.
          fencelock's own API has read-write locks.
        - If you pass `cancel_check`, a waiter loses its place in the queue after each
          `poll_interval`.
        - You can't set `context_error_policy="group"` or `close_error_policy="raise"`, because the
          drop-in never reports errors from a release. If Ctrl-C interrupts a release, you might
          need to call `release()` again.
        - An `AsyncFileLock` uses the event loop's own thread to open the file and to call
          `on_acquired`.
        - Deleting the lock file is not enough to free a stuck lock. You must also release the
          holder's lease by force. For a file with the real path `/srv/app.lock`, the lock's name is
          `filelock:/srv/app.lock`.
        - If a holder calls `exec`, the lock stays taken for up to 10 s. A process that is suspended
          while it writes to the store delays other processes by up to 5 s.
        - The file store needs about a dozen file descriptors and two threads in your process. If
          the process has too few free descriptors, `acquire` can raise an `OSError`. If memory runs
          out while a thread is starting, `acquire` can hang despite its `timeout`.
        - A forked child starts with no locks held. The child can still call `acquire` on an
          inherited `FileLock`.
        - The drop-in has its own error messages, and lacks filelock's debug log and private
          members. `isinstance` treats the drop-in's locks as instances of filelock's classes, but
          type checkers don't. If filelock is installed, `Timeout` is filelock's own class.
    """

    _client_class = Client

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
            poll_interval: The seconds between attempts while a holder outside the store has the
                file.
            poll_intervall: filelock's deprecated name of `poll_interval`.
            blocking: False makes one attempt. Default: the lock's.
            cancel_check: A function that ends the wait by returning True. It is called after each
                `poll_interval`, and the caller then rejoins the queue at its end.

        Raises:
            Timeout: The lock was still taken at the end of the wait.
            WouldDeadlockError: This thread holds the file through another object. The error is a
                `RuntimeError`.
            OSError: The file can't be opened or locked.
            FencelockError: The store of the given `client` can't be used.
        """
        if poll_intervall is not None:
            warnings.warn("use poll_interval instead of poll_intervall", DeprecationWarning, 2)
            poll_interval = poll_intervall
        deadline = self._make_deadline(timeout, poll_interval, blocking, cancel_check)
        mutex = self._get_mutex(threading.RLock)
        while not mutex.acquire(timeout=deadline.poll_delay()):
            deadline.check()
        try:
            if self._state.releasing_pid == os.getpid():
                raise WouldDeadlockError(
                    f"lock '{self._lock_file}' is acquired again while this thread's release of it "
                    "runs; a signal handler has interrupted its release, and would wait for it; "
                    "set a flag in the handler, and acquire after it"
                )
            if not self._try_reenter():
                self._acquire_file(deadline)
        finally:
            mutex.release()
        return AcquireReturnProxy(self)

    def _is_blocked_by_caller(self, caller_id: CallerId) -> bool:
        # A blocking wait stalls every task of its thread, but no other greenlet.
        thread, _, greenlet = current_caller()
        return (caller_id[0], caller_id[2]) == (thread, greenlet)

    def _acquire_file(self, deadline: Deadline) -> None:
        path = self._prepare_path(deadline)
        while True:
            lease = self._acquire_lease(path, deadline)
            try:
                while lease is None or lease.is_held():
                    if self._try_lock_file(path, lease):
                        return
                    deadline.check()
                    time.sleep(deadline.poll_delay())
            finally:
                if lease is not None and not self.is_locked:
                    _release(lease)

    def _acquire_lease(self, path: str, deadline: Deadline) -> Lease | None:
        """Waits for the lease of a path. Returns None if the default store can't be used."""
        name = _holds.lock_name(path)
        while True:
            try:
                lock: Lock = self._store_lock(name, deadline)
                if (timeout := deadline.queue_timeout()) != 0:
                    return lock.acquire(timeout)
                if (lease := lock.try_acquire()) is not None:
                    return lease
            except AcquireTimeoutError:
                pass
            except FencelockError as error:
                self._handle_store_error(error)
                return None
            deadline.check()

    def release(self, force: bool = False) -> None:
        """Undoes one acquire, and frees the lock at the last one. Does nothing if it is not held.

        Args:
            force: Whether to free the lock, however often it was acquired, and also for a thread
                that has ended.
        """
        if not self.is_locked and not (force and self.is_thread_local()):
            return
        with self._get_mutex(threading.RLock):
            try:
                self._state.releasing_pid = os.getpid()
                lease = self._decrement(force)
                if lease is not None:
                    _release(cast("Lease", lease))
            finally:
                self._state.releasing_pid = 0

    def __enter__(self) -> Self:
        """Acquires the lock."""
        self.acquire()
        return self

    def __exit__(self, *_raised: object) -> None:
        """Releases the lock."""
        self.release()


register_with_filelock(FileLock)


def _release(lease: Lease) -> None:
    # A lost lease is harmless, as the file was locked. The engine retries a failed release.
    with contextlib.suppress(FencelockError):
        lease.release()
