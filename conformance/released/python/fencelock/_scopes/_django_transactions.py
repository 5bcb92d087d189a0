from __future__ import annotations
import functools
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING, Any, TypeVar
import django
from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorDebugWrapper, CursorWrapper
from fencelock._scopes._commits import before_commit, confirm, confirm_all, is_in_pinned_call, note_transaction
from fencelock._scopes._holds import Hold, Loan, leave_transaction
from fencelock._scopes._stalled_waits import SHORT_TIMEOUT, StallWatch
from fencelock._scopes._tracking import CallerId, deadlock_error
from fencelock.errors import FencelockError, LockLostError, LossReason
from fencelock.lease import Lease
if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock._process._greenlets import LongWait
    from fencelock.lock import Lock
TakenT = TypeVar('TakenT', bound=Lease | None)

class _Journal:

    def __init__(self) -> None:
        self.running: list[Hold] = []
        self.holds: dict[Hold, None] = {}
        self.savepoints: dict[str, int] = {}
        self.pinned: dict[Hold, None] = {}
        self.is_pinning = False
        self.by_name: dict[str, list[Hold]] = {}

    def add(self, hold: Hold, table: dict[Hold, None]) -> None:
        ...

    def note_work(self, connection: Any) -> None:
        ...

    def find(self, name: str) -> list[Hold]:
        ...

    def truncate(self, length: int) -> None:
        ...

    def clear(self) -> None:
        ...

def _journal(connection: Any) -> _Journal:
    ...

def _will_commit(connection: Any) -> bool:
    ...

def _commits_manually(connection: Any) -> bool:
    ...

def find_obstacle() -> str | None:
    ...

def _has_unevaluated_query(result: Any) -> bool:
    ...

class Transaction:

    def __init__(self, open_connections: list[Any]) -> None:
        self._connections = open_connections
        self._journals = [_journal(connection) for connection in open_connections]

    @classmethod
    def of_caller(cls) -> Transaction | None:
        ...

    def _find(self, lock: LockBase[Any]) -> list[Hold]:
        ...

    def has_lock(self, name: str) -> bool:
        ...

    def has_pinned(self, lease: Lease) -> bool:
        ...

    def take(self, lock: Lock, acquire: Callable[[Lock], TakenT], until_commit: bool | None) -> Lease | TakenT:
        ...

    def can_lend(self, lock: Lock) -> bool:
        ...

    def lend(self, lock: Lock, caller_id: CallerId | None) -> Lease | None:
        ...

    def make_way(self, lock: LockBase[Any], *, waits: bool, has_timeout: bool) -> None:
        ...

    def watch_wait(self, lock: Lock, limit: float | None, awaited: Callable[[], int | None]) -> LongWait | None:
        ...

    def note_result(self, result: object) -> None:
        ...

    @contextmanager
    def watch(self, lease: Lease) -> Iterator[Hold]:
        ...

    @contextmanager
    def scope(self, lease: Lease, until_commit: bool | None) -> Iterator[Lease]:
        ...

def _execute(execute: Callable[..., Any], sql: str, params: Any, many: bool, context: Any) -> Any:
    ...

def _wrap(name: str, hook: Callable[..., Any], owner: type=BaseDatabaseWrapper) -> None:
    ...

def _cursor(method: Any, connection: Any, *args: Any, **kwargs: Any) -> Any:
    ...

def _driver_call(method: Any, cursor: Any, *args: Any, **kwargs: Any) -> Any:
    ...

def _set_autocommit(method: Any, connection: Any, *args: Any, **kwargs: Any) -> None:
    ...

def _savepoint(method: Any, connection: Any, *args: Any, **kwargs: Any) -> Any:
    ...

def _savepoint_rollback(method: Any, connection: Any, sid: str) -> None:
    ...

def _commit(method: Any, connection: Any) -> None:
    ...

def _end(method: Any, connection: Any) -> None:
    ...
_wrap('cursor', _cursor)
_wrap('callproc', _driver_call, CursorWrapper)
_wrap('__getattr__', _driver_call, CursorWrapper)
_wrap('debug_sql', _driver_call, CursorDebugWrapper)
_wrap('set_autocommit', _set_autocommit)
_wrap('savepoint', _savepoint)
_wrap('savepoint_commit', _savepoint)
_wrap('savepoint_rollback', _savepoint_rollback)
_wrap('commit', _commit)
_wrap('rollback', _end)
_wrap('close', _end)
