from __future__ import annotations
import asyncio
import contextlib
import functools
import os
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import Executor
from typing import Any, NoReturn, ParamSpec, Self, TypeVar, cast
from fencelock.aio import Client, Lease, Lock
from fencelock.errors import AcquireTimeoutError, FencelockError
from fencelock.filelock import _holds
from fencelock.filelock._base import UNSET, BaseFileLock, register_with_filelock
from fencelock.filelock._waits import Deadline
P = ParamSpec('P')
R = TypeVar('R')

class AsyncAcquireReturnProxy:

    def __init__(self, lock: AsyncFileLock) -> None:
        """Not for direct use: call `acquire`."""
        self.lock = lock

    async def __aenter__(self) -> AsyncFileLock:
        ...

    async def __aexit__(self, *_raised: object) -> None:
        ...

class AsyncFileLock(BaseFileLock):
    _client_class = Client
    _rival_description = 'BaseAsyncFileLock instance in this task'

    def __init__(self, lock_file: str | os.PathLike[str], timeout: float=-1, mode: int=UNSET, thread_local: bool=False, *, loop: asyncio.AbstractEventLoop | None=None, run_in_executor: bool=True, executor: Executor | None=None, **options: Any) -> None:
        """Creates the lock object, without opening the file."""
        super().__init__(lock_file, timeout, mode, thread_local, **options)
        self.loop = loop
        "filelock's argument. It has no effect, as a wait needs no thread."
        self.run_in_executor = run_in_executor
        "filelock's argument. It has no effect, as a wait needs no thread."
        self.executor = executor
        "filelock's argument. It has no effect, as a wait needs no thread."

    async def acquire(self, timeout: float | None=None, poll_interval: float | None=None, *, blocking: bool | None=None, cancel_check: Callable[[], bool] | None=None) -> AsyncAcquireReturnProxy:
        ...

    async def _acquire_file(self, deadline: Deadline) -> None:
        ...

    async def _acquire_lease(self, path: str, deadline: Deadline) -> Lease | None:
        ...

    async def release(self, force: bool=False) -> None:
        ...

    async def __aenter__(self) -> Self:
        ...

    async def __aexit__(self, *_raised: object) -> None:
        ...

    def __enter__(self, *_raised: object) -> NoReturn:
        ...
    __exit__ = __enter__

    def __call__(self, function: Callable[P, Awaitable[R]]) -> Callable[P, Coroutine[Any, Any, R]]:
        ...
register_with_filelock(AsyncFileLock)

async def _release(lease: Lease) -> None:
    ...
