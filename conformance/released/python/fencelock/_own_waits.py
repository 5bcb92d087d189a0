from __future__ import annotations
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final
from weakref import ref
from fencelock import _events
from fencelock._scopes import deadlock_error
from fencelock.errors import AcquireTimeoutError
if TYPE_CHECKING:
    from fencelock._scopes import LockKey
    from fencelock.lease import Lease
WARN_AFTER: Final = 2.0
PRUNE_AT: Final = 64
acquire_code: object = None

class LeaseTable:
    __slots__ = ('_leases', '_prune_at')

    def __init__(self) -> None:
        self._leases: dict[LockKey, ref[Lease]] = {}
        self._prune_at = PRUNE_AT

    def add(self, key: LockKey, lease: Lease) -> None:
        ...

    def holds(self, key: LockKey) -> bool:
        ...

class _ThreadLeases(threading.local):

    def __init__(self) -> None:
        self.leases = LeaseTable()
this_thread = _ThreadLeases()

def refuse_behind_interrupted() -> None:
    ...

def _own_wait_advice() -> str:
    ...

@contextmanager
def explain_own_wait(key: LockKey) -> Iterator[None]:
    ...
