from __future__ import annotations
import functools
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
import django
from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorDebugWrapper, CursorWrapper
from fencelock._process._events import log_extra, logger
from fencelock._scopes._commits import before_commit, check_not_lost, note_transaction
from fencelock.errors import FencelockError, LockLostError, LossReason, UnsupportedError
from fencelock.lease import Lease, exit_scope
if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock.lock import Lock
_DEADLOCK_TIMEOUT: Final = 1.0

@dataclass(slots=True, eq=False)
class _Hold:
    lease: Lease
    call_count: int = 0
    open_count: int = 0
    is_shareable: bool = False
    has_outlasted_calls: bool = False
    loss: LockLostError | None = None

    def check(self) -> None:
        ...

    def restart_limits(self) -> None:
        ...

    def release(self, *, is_early: bool=False) -> None:
        ...

    def warn(self, why: str, advice: str) -> None:
        ...

class _Journal:

    def __init__(self) -> None:
        self.running: list[_Hold] = []
        self.holds: dict[_Hold, None] = {}
        self.savepoints: dict[str, int] = {}
        self.by_name: dict[str, list[_Hold]] = {}

    def note_work(self, connection: Any) -> None:
        ...

    def find(self, name: str) -> list[_Hold]:
        ...

    def truncate(self, length: int) -> None:
        ...

def _journal(connection: Any) -> _Journal:
    ...

def _will_commit(connection: Any) -> bool:
    ...

class Transaction:

    def __init__(self, open_connections: list[Any]) -> None:
        self._connections = open_connections
        self._journals = [_journal(connection) for connection in open_connections]

    @classmethod
    def of_caller(cls) -> Transaction | None:
        ...

    def _find(self, lock: LockBase[Any]) -> list[_Hold]:
        ...

    def has_lock(self, name: str) -> bool:
        ...

    def reuse_lease(self, lock: Lock) -> Lease | None:
        ...

    def make_way(self, lock: LockBase[Any]) -> None:
        ...

    def deadlock_check(self, name: str, limit: float | None) -> tuple[float, Callable[[], None]] | None:
        ...

    def _break_deadlock(self, name: str) -> None:
        ...

    @contextmanager
    def watch(self, lease: Lease) -> Iterator[_Hold]:
        ...

    @contextmanager
    def keep(self, lease: Lease) -> Iterator[Lease]:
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
