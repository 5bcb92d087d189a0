from __future__ import annotations
import functools
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary
import django
from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from fencelock._process import _events
from fencelock._scopes._commits import acquire_hooks, before_commit, check_not_lost
from fencelock.errors import FencelockError, LockLostError, LossReason
if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock.lease import Lease
    from fencelock.lock import Lock
_DEADLOCK_TIMEOUT: Final = 1.0

@dataclass(slots=True, eq=False)
class _KeptLease:
    lease: Lease
    open_count: int
    call_count: int = 0
    has_outlasted_calls: bool = False
    loss: LockLostError | None = None

    def check(self) -> None:
        ...

    def release_early(self) -> None:
        ...
_kept: WeakKeyDictionary[object, list[_KeptLease]] = WeakKeyDictionary()

def _will_commit(connection: Any) -> bool:
    ...

class Transaction:

    def __init__(self, open_connections: list[object]) -> None:
        self._connections = open_connections

    @classmethod
    def of_caller(cls) -> Transaction | None:
        ...

    def _kept_leases(self) -> list[_KeptLease]:
        ...

    def find_lease(self, lock: Lock) -> Lease | None:
        ...

    def watch(self, lease: Lease) -> None:
        ...

    def unused_leases(self) -> list[_KeptLease]:
        ...

    @contextmanager
    def wait(self) -> Iterator[None]:
        ...

    @contextmanager
    def hold(self, lock: Lock) -> Iterator[Lease]:
        ...

    @contextmanager
    def keep(self, lease: Lease) -> Iterator[Lease]:
        ...

def _make_way(lock: LockBase[Any]) -> bool:
    ...

def _release(lease: Lease) -> None:
    ...

def _release_kept(connection: object) -> None:
    ...

def _checking(commit: Callable[[Any], None]) -> Callable[[Any], None]:
    ...

def _releasing(end: Callable[[Any], None]) -> Callable[[Any], None]:
    ...
BaseDatabaseWrapper.commit = _releasing(_checking(BaseDatabaseWrapper.commit))
BaseDatabaseWrapper.rollback = _releasing(BaseDatabaseWrapper.rollback)
BaseDatabaseWrapper.close = _releasing(BaseDatabaseWrapper.close)
