from __future__ import annotations
import importlib
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext, suppress
from contextvars import ContextVar, Token
from typing import TYPE_CHECKING, Any, Self
from fencelock.errors import LossReason, NotHeldError
if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase, LockBase
    from fencelock._scopes._django_transactions import Transaction
    from fencelock.lease import Lease
    from fencelock.lock import Lock
_guards: ContextVar[tuple[CommitGuard, ...]] = ContextVar('fencelock.commits', default=())
_missing_hooks = {'django.db': 'fencelock._scopes._django_transactions', 'sqlalchemy': 'fencelock._scopes._sqlalchemy_transactions'}
acquire_hooks: list[Callable[[LockBase[Any]], bool]] = []

class CommitGuard:
    __slots__ = ('_has_ended', '_is_cancelled', '_token', 'has_committed', 'lease')
    _token: Token[tuple[CommitGuard, ...]]

    def __init__(self, lease: LeaseBase) -> None:
        self.lease, self.has_committed = (lease, False)
        self._has_ended = self._is_cancelled = False

    def __enter__(self) -> Self:
        ...

    def __exit__(self, _kind: object, raised: BaseException | None, _traceback: object) -> None:
        ...

    def applies_to_caller(self) -> bool:
        ...

def _active_guards() -> list[CommitGuard]:
    ...

def check_not_lost(lease: LeaseBase) -> None:
    ...

def before_commit() -> None:
    ...

def open_transaction() -> Transaction | None:
    ...

def call_scope(lock: Lock) -> AbstractContextManager[Lease]:
    ...

def wait_with_kept_leases() -> AbstractContextManager[None]:
    ...
