from __future__ import annotations
import contextlib
import os
import threading
import time
import warnings
from collections.abc import Callable
from typing import Generic, Self, TypeVar, cast
from fencelock._scopes._tracking import CallerId, current_caller
from fencelock.client import Client
from fencelock.errors import AcquireTimeoutError, FencelockError, WouldDeadlockError
from fencelock.filelock import _holds
from fencelock.filelock._base import BaseFileLock, register_with_filelock
from fencelock.filelock._waits import Deadline
from fencelock.lease import Lease
from fencelock.lock import Lock
LockT = TypeVar('LockT', bound='FileLock')

class AcquireReturnProxy(Generic[LockT]):

    def __init__(self, lock: LockT) -> None:
        """Not for direct use: call `acquire`."""
        self.lock = lock
        'The lock that was acquired.'

    def __enter__(self) -> LockT:
        ...

    def __exit__(self, *_raised: object) -> None:
        ...

class FileLock(BaseFileLock, contextlib.ContextDecorator):
    _client_class = Client

    def acquire(self, timeout: float | None=None, poll_interval: float | None=None, *, poll_intervall: float | None=None, blocking: bool | None=None, cancel_check: Callable[[], bool] | None=None) -> AcquireReturnProxy[Self]:
        ...

    def _is_blocked_by_caller(self, caller_id: CallerId) -> bool:
        ...

    def _acquire_file(self, deadline: Deadline) -> None:
        ...

    def _acquire_lease(self, path: str, deadline: Deadline) -> Lease | None:
        ...

    def release(self, force: bool=False) -> None:
        ...

    def __enter__(self) -> Self:
        ...

    def __exit__(self, *_raised: object) -> None:
        ...
register_with_filelock(FileLock)

def _release(lease: Lease) -> None:
    ...
