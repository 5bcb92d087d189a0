from __future__ import annotations
import contextlib
import hashlib
import os
import threading
from typing import TypeVar
from fencelock import _native, _servers
from fencelock._redis_clients import Server
from fencelock._scopes import Place
from fencelock._shared import ClientBase, LeaseBase
from fencelock.errors import FencelockError
from fencelock.filelock import _system
ClientT = TypeVar('ClientT', bound=ClientBase)
held: dict[str, Hold] = {}

def default_client(kind: type[ClientT]) -> ClientT:
    ...

def resolve(lock_file: str) -> str:
    ...

def lock_name(path: str) -> str:
    ...

class Hold:

    def __init__(self, path: str, lease: LeaseBase, descriptor: int, place: Place) -> None:
        self.path = path
        self.lease = lease
        self.descriptor = descriptor
        self.place = place
        self.thread = threading.current_thread()
        self.count = 1
        held[path] = self

    def unlock(self) -> None:
        ...

def free(holds: set[Hold], *, of_live_threads: bool) -> None:
    ...

def _forget() -> None:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=_forget)
