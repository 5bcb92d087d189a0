"""`AsyncFileLock`, for asyncio."""

import asyncio
import contextlib
import functools
import os
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor
from typing import Any, NoReturn, Self, cast

from fencelock.aio.client import Client
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock
from fencelock.errors import AcquireTimeoutError, FencelockError
from fencelock.filelock import _holds
from fencelock.filelock._base import UNSET, BaseFileLock, register_with_filelock
from fencelock.filelock._waits import Deadline


class AsyncAcquireReturnProxy:
    """The result of `acquire`. An `async with` releases the lock at its end."""

    def __init__(self, lock: AsyncFileLock) -> None:
        """Not for direct use: call `acquire`."""
        self.lock = lock

    async def __aenter__(self) -> AsyncFileLock:
        """Returns the lock."""
        return self.lock

    async def __aexit__(self, *_raised: object) -> None:
        """Releases the lock."""
        await self.lock.release()


class AsyncFileLock(BaseFileLock):
    """filelock's `AsyncFileLock`. `BaseFileLock` has the options.

    As in filelock, tasks that share one object share the lock. To exclude each other, they need an
    object each. `loop`, `run_in_executor` and `executor` have no effect, as a wait needs no thread.
    """

    _client_class = Client
    _rival_description = "BaseAsyncFileLock instance in this task"

    def __init__(
        self,
        lock_file: str | os.PathLike[str],
        timeout: float = -1,
        mode: int = UNSET,
        thread_local: bool = False,
        *,
        loop: asyncio.AbstractEventLoop | None = None,
        run_in_executor: bool = True,
        executor: Executor | None = None,
        **options: Any,  # noqa: ANN401 -- those of `BaseFileLock`
    ) -> None:
        """Creates the lock object, without opening the file."""
        super().__init__(lock_file, timeout, mode, thread_local, **options)
        self.loop = loop
        """filelock's argument. It has no effect, as a wait needs no thread."""
        self.run_in_executor = run_in_executor
        """filelock's argument. It has no effect, as a wait needs no thread."""
        self.executor = executor
        """filelock's argument. It has no effect, as a wait needs no thread."""

    async def acquire(
        self,
        timeout: float | None = None,
        poll_interval: float | None = None,
        *,
        blocking: bool | None = None,
        cancel_check: Callable[[], bool] | None = None,
    ) -> AsyncAcquireReturnProxy:
        """Acquires the lock, as `FileLock.acquire` does. A cancelled call leaves nothing behind."""
        deadline = self._make_deadline(timeout, poll_interval, blocking, cancel_check)
        # Tasks of several loops may share this object, so an `asyncio.Lock` would not do.
        mutex = self._get_mutex(threading.Lock)
        while not mutex.acquire(blocking=False):
            deadline.check()
            await asyncio.sleep(deadline.poll_delay())
        try:
            if not self._try_reenter():
                await self._acquire_file(deadline)
        finally:
            mutex.release()
        return AsyncAcquireReturnProxy(self)

    async def _acquire_file(self, deadline: Deadline) -> None:
        path = self._prepare_path(deadline)
        while True:
            lease = await self._acquire_lease(path, deadline)
            try:
                while lease is None or lease.is_held():
                    if self._try_lock_file(path, lease):
                        return
                    deadline.check()
                    await asyncio.sleep(deadline.poll_delay())
            finally:
                if lease is not None and not self.is_locked:
                    await _release(lease)

    async def _acquire_lease(self, path: str, deadline: Deadline) -> Lease | None:
        """Waits for the lease of a path. Returns None if the default store can't be used."""
        name = _holds.lock_name(path)
        while True:
            try:
                lock: Lock = self._store_lock(name, deadline)
                if (timeout := deadline.queue_timeout()) != 0:
                    return await lock.acquire(timeout)
                if (lease := await lock.try_acquire()) is not None:
                    return lease
            except AcquireTimeoutError:
                pass
            except FencelockError as error:
                self._handle_store_error(error)
                return None
            deadline.check()

    async def release(self, force: bool = False) -> None:
        """Releases the lock, as `FileLock.release` does. A cancelled call still frees it."""
        lease = self._decrement(force)
        if lease is not None:
            await _release(cast("Lease", lease))

    async def __aenter__(self) -> Self:
        """Acquires the lock."""
        await self.acquire()
        return self

    async def __aexit__(self, *_raised: object) -> None:
        """Releases the lock."""
        await self.release()

    def __enter__(self, *_raised: object) -> NoReturn:
        """Rejects a plain `with`.

        Raises:
            NotImplementedError: Always.
        """
        raise NotImplementedError(
            "Use `async with`: acquire/release are coroutines and cannot be awaited in a sync "
            "context manager."
        )

    __exit__ = __enter__

    def __call__[**P, R](
        self, function: Callable[P, Awaitable[R]]
    ) -> Callable[P, Coroutine[Any, Any, R]]:
        """Decorates a coroutine function: each call holds the lock."""

        @functools.wraps(function)
        async def locked(*args: P.args, **kwargs: P.kwargs) -> R:
            async with self:
                return await function(*args, **kwargs)

        return locked


register_with_filelock(AsyncFileLock)


async def _release(lease: Lease) -> None:
    with contextlib.suppress(FencelockError):
        await lease.release()
