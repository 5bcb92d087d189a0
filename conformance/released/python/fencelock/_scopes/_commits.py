from __future__ import annotations
import importlib
import sys
from collections.abc import Iterable
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import ContextVar, Token
from typing import TYPE_CHECKING, Self, cast
from weakref import WeakKeyDictionary
from fencelock import _native
from fencelock._process import _greenlets
from fencelock._scopes._tracking import is_in_event_loop
from fencelock.errors import FencelockError, LockLostError, LossReason, NotHeldError
if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase
    from fencelock._scopes import _sqlalchemy_transactions
    from fencelock._scopes._django_transactions import Transaction
    from fencelock.lease import Lease
_guards: ContextVar[tuple[CommitGuard, ...]] = ContextVar('fencelock.commits', default=())
_missing_hooks = {'django.db': 'fencelock._scopes._django_transactions', 'sqlalchemy': 'fencelock._scopes._sqlalchemy_transactions'}
_guards_at_begin: WeakKeyDictionary[object, list[CommitGuard]] = WeakKeyDictionary()

class CommitGuard:
    __slots__ = ('_has_ended', '_is_cancelled', '_token', 'has_committed', 'is_pinned', 'lease')
    _token: Token[tuple[CommitGuard, ...]]

    def __init__(self, lease: LeaseBase, until_commit: bool | None=None) -> None:
        self.is_pinned = bool(until_commit)
        self.lease, self.has_committed = (lease, False)
        self._has_ended = self._is_cancelled = False

    def __enter__(self) -> Self:
        ...

    def __exit__(self, _kind: object, raised: BaseException | None, _traceback: object) -> None:
        ...

def _active_guards() -> list[CommitGuard]:
    ...

def is_in_pinned_call() -> bool:
    ...

def confirm(lease: Lease) -> None:
    ...

def confirm_all(leases: Iterable[Lease]) -> None:
    ...

def check_not_lost(lease: LeaseBase) -> None:
    ...

def check_not_ended(lease: LeaseBase) -> None:
    ...

def note_transaction(connection: object, *, is_open: bool) -> None:
    ...

def before_commit(connection: object) -> None:
    ...

def open_transaction() -> Transaction | None:
    ...

def job_scope(lease: Lease) -> AbstractContextManager[object]:
    ...
