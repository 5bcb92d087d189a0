from __future__ import annotations
import contextlib
import hashlib
import logging
import os
import threading
from typing import Any, TypeVar
from fencelock import _native
from fencelock._api import _servers
from fencelock._api._base import ClientBase, LeaseBase, LockBase
from fencelock._process import _events
from fencelock._redis._clients import Server
from fencelock._scopes._tracking import CallerId
from fencelock.errors import FencelockError
from fencelock.filelock import _system
ClientT = TypeVar('ClientT', bound=ClientBase)
LockT = TypeVar('LockT', bound=LockBase[Any])
held: dict[str, Hold] = {}
_logged_urls: set[str] = set()

def _store_url() -> str:
    ...

def default_client(kind: type[ClientT]) -> ClientT:
    ...

def without_retries(lock: LockT) -> LockT:
    ...

def log_failure(error: FencelockError) -> None:
    ...

def resolve(lock_file: str) -> str:
    ...

def lock_name(path: str) -> str:
    ...

class Hold:

    def __init__(self, path: str, lease: LeaseBase | None, descriptor: int, caller_id: CallerId) -> None:
        self.path = path
        self.lease = lease
        self.descriptor = descriptor
        self.caller_id = caller_id
        self.thread = threading.current_thread()
        self.count = 1
        held[path] = self

    def unlock(self) -> None:
        ...

def free(holds: set[Hold], *, of_live_threads: bool) -> None:
    ...

def _after_fork() -> None:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=_after_fork)
