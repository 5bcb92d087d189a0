"""Keeps a database transaction from committing after its lease is known to be lost.

The transaction of a decorated function commits inside the call, so a check at the end of the call
would come too late. If the program has imported Django's ORM or SQLAlchemy, each of their commits
therefore checks the leases of the calls that it is in.
"""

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

_guards: ContextVar[tuple[CommitGuard, ...]] = ContextVar("fencelock.commits", default=())

_missing_hooks = {
    "django.db": "fencelock._scopes._django_transactions",
    "sqlalchemy": "fencelock._scopes._sqlalchemy_transactions",
}
"""For each ORM that has no hook yet, the module whose import installs it."""

acquire_hooks: list[Callable[[LockBase[Any]], bool]] = []
"""Empty until a transaction has kept a lease. Then it has the function that each acquire calls
first, which returns whether the caller's transaction keeps other locks.
"""


class CommitGuard:
    """A `with` block in which commits fail after the loss of a lease.

    Threads and tasks inherit the guard with the block's context, until the block ends. If the block
    is cancelled, threads stay guarded: a loss cancels a coroutine, but not the thread that it waits
    for.

    Attributes:
        has_committed: Whether an ORM has begun a commit in the block.
    """

    __slots__ = ("_has_ended", "_is_cancelled", "_token", "has_committed", "lease")

    _token: Token[tuple[CommitGuard, ...]]

    def __init__(self, lease: LeaseBase) -> None:
        self.lease, self.has_committed = lease, False
        self._has_ended = self._is_cancelled = False

    def __enter__(self) -> Self:
        for orm, hook in tuple(_missing_hooks.items()):
            if orm in sys.modules:
                importlib.import_module(hook)
                _missing_hooks.pop(orm, None)
        self._token = _guards.set((self, *_active_guards()))
        return self

    def __exit__(self, _kind: object, raised: BaseException | None, _traceback: object) -> None:
        self._is_cancelled = raised is not None and not isinstance(raised, Exception)
        self._has_ended = True
        _guards.reset(self._token)

    def applies_to_caller(self) -> bool:
        """Whether the caller, which has inherited this guard, works for the block."""
        if not self._has_ended:
            return True
        asyncio = sys.modules.get("asyncio")
        return self._is_cancelled and not (asyncio and asyncio._get_running_loop())


def _active_guards() -> list[CommitGuard]:
    return [guard for guard in _guards.get() if guard.applies_to_caller()]


def check_not_lost(lease: LeaseBase) -> None:
    """Raises `LockLostError` for a lost lease, but not for one that was released or detached."""
    # A forked child has only inherited the context, and its transactions are its own.
    if not lease.is_held() and lease.lost_reason() is not LossReason.FORKED:
        with suppress(NotHeldError):
            lease.check()


def before_commit() -> None:
    """Raises `LockLostError` if the caller must not commit. The hooks of the ORMs call this."""
    guards = _active_guards()
    for guard in guards:
        check_not_lost(guard.lease)
    for guard in guards:
        guard.has_committed = True


def open_transaction() -> Transaction | None:
    """Returns the transaction of Django that the caller is in; None if there is none."""
    if "django.db" not in sys.modules:
        return None
    from fencelock._scopes._django_transactions import Transaction

    return Transaction.of_caller()


def call_scope(lock: Lock) -> AbstractContextManager[Lease]:
    """Returns what a decorated call enters to hold `lock`, until its caller's transaction ends."""
    transaction = open_transaction()
    return lock if transaction is None else transaction.hold(lock)


def wait_with_kept_leases() -> AbstractContextManager[None]:
    """Returns the scope of a wait by a caller whose transaction keeps other locks."""
    transaction = open_transaction()
    return nullcontext() if transaction is None else transaction.wait()
