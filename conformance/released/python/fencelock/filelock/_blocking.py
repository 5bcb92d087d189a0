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
LockT = TypeVar('LockT', bound='FileLock')

class AcquireReturnProxy(Generic[LockT]):

    def __init__(self, lock: LockT) -> None:
        """Made by `acquire`."""
        self.lock = lock

    def __enter__(self) -> LockT:
        ...

    def __exit__(self, *_raised: object) -> None:
        ...

class FileLock(BaseFileLock, contextlib.ContextDecorator):
    _client_kind = Client

    def acquire(self, timeout: float | None=None, poll_interval: float | None=None, *, poll_intervall: float | None=None, blocking: bool | None=None, cancel_check: Callable[[], bool] | None=None) -> AcquireReturnProxy[Self]:
        ...

    def _take(self, wait: Wait) -> None:
        ...

    def release(self, force: bool=False) -> None:
        ...

    def __enter__(self) -> Self:
        ...

    def __exit__(self, *_raised: object) -> None:
        ...
count_as_filelocks(FileLock)

def _release(lease: Lease) -> None:
    ...
