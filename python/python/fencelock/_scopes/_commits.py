"""Keeps a database transaction from committing after its lease is known to be lost.

The transaction of a decorated function commits inside the call, so a check at the end of the call
would come too late. If the program has imported Django's ORM or SQLAlchemy, each of their commits
therefore checks the leases of the calls that it is in.
"""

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

    # PyInstaller packs only the modules that an import statement names.
    from fencelock._scopes import _sqlalchemy_transactions  # noqa: F401
    from fencelock._scopes._django_transactions import Transaction
    from fencelock.lease import Lease

_guards: ContextVar[tuple[CommitGuard, ...]] = ContextVar("fencelock.commits", default=())

_missing_hooks = {
    "django.db": "fencelock._scopes._django_transactions",
    "sqlalchemy": "fencelock._scopes._sqlalchemy_transactions",
}
"""For each ORM that has no hook yet, the module whose import installs it."""

_guards_at_begin: WeakKeyDictionary[object, list[CommitGuard]] = WeakKeyDictionary()
"""For each connection, the blocks in which its open transaction has begun."""


class CommitGuard:
    """A `with` block in which commits fail after the loss of a lease.

    Threads and tasks inherit the guard with the block's context, until the block ends. If the block
    is cancelled, the transactions that threads have begun in it stay guarded: a loss cancels a
    coroutine, but not the thread that it waits for.

    Attributes:
        has_committed: Whether an ORM has begun a commit in the block.
        is_pinned: Whether the call has `until_commit=True`, so that any end of its lease counts.
    """

    __slots__ = ("_has_ended", "_is_cancelled", "_token", "has_committed", "is_pinned", "lease")

    _token: Token[tuple[CommitGuard, ...]]

    def __init__(self, lease: LeaseBase, until_commit: bool | None = None) -> None:
        self.is_pinned = bool(until_commit)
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


def _active_guards() -> list[CommitGuard]:
    return [guard for guard in _guards.get() if not guard._has_ended]


def is_in_pinned_call() -> bool:
    """Whether the caller is inside a function with `until_commit=True`."""
    return any(guard.is_pinned for guard in _active_guards())


def confirm(lease: Lease) -> None:
    """Finds a loss that only the server knows of, unless a renewal would prolong a fixed TTL."""
    if lease._lock.renew and lease.is_held():
        with suppress(FencelockError):
            lease.renew()


def confirm_all(leases: Iterable[Lease]) -> None:
    """Like `confirm` for each lease, but sends the requests together."""
    if natives := [lease._native for lease in leases if lease._lock.renew and lease.is_held()]:
        batch = _native.Batch(natives)
        with suppress(FencelockError):
            _greenlets.call(batch.renew, batch.begin_renew)


def check_not_lost(lease: LeaseBase) -> None:
    """Raises `LockLostError` for a lost lease, but not for one that was released or detached."""
    # A forked child has only inherited the context, and its transactions are its own.
    if not lease.is_held() and lease.lost_reason() is not LossReason.FORKED:
        with suppress(NotHeldError):
            lease.check()


def check_not_ended(lease: LeaseBase) -> None:
    """Like `check_not_lost`, but also raises for a lease that was released or detached."""
    if not lease.is_held() and lease.lost_reason() is not LossReason.FORKED:
        check_not_lost(lease)
        raise LockLostError(
            f"lock {lease.name!r}: its lease was released or detached before the commit, which "
            "until_commit=True forbids; leave the release to the decorator",
            lock=lease.name,
            reason=LossReason.REFUSED,
        )


def note_transaction(connection: object, *, is_open: bool) -> None:
    """Records that a transaction has begun or ended. The hooks of the ORMs call this."""
    _guards_at_begin[connection] = _active_guards() if is_open else []


def before_commit(connection: object) -> None:
    """Raises `LockLostError` if the caller must not commit. The hooks of the ORMs call this."""
    cancelled = [guard for guard in _guards_at_begin.pop(connection, ()) if guard._is_cancelled]
    guards = _active_guards() + ([] if is_in_event_loop() else cancelled)
    for guard in guards:
        if guard.is_pinned:
            confirm(cast("Lease", guard.lease))
            check_not_ended(guard.lease)
        else:
            check_not_lost(guard.lease)
    for guard in guards:
        guard.has_committed = True


def open_transaction() -> Transaction | None:
    """Returns the transaction of Django that the caller is in; None if there is none."""
    if "django.db" not in sys.modules:
        return None
    from fencelock._scopes._django_transactions import Transaction

    return Transaction.of_caller()


def job_scope(lease: Lease) -> AbstractContextManager[object]:
    """Returns a block whose work in the caller's transaction can't commit after a loss."""
    transaction = open_transaction()
    return nullcontext() if transaction is None else transaction.watch(lease)
