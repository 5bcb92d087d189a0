"""Decides how long a decorated call holds its lock, by `until_commit` and the open transaction."""

from __future__ import annotations

import sys
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Final

from fencelock._arguments._options import check_bool
from fencelock._scopes._commits import open_transaction
from fencelock._scopes._tracking import is_in_event_loop
from fencelock.errors import UnsupportedError

if TYPE_CHECKING:
    from fencelock._scopes._django_transactions import Transaction
    from fencelock.lease import Lease
    from fencelock.lock import Lock

_IN_COROUTINE: Final = (
    "in a coroutine; leave it out, and begin and commit the transaction inside the locked "
    "function. With Django, you can also lock a plain function by a client of fencelock.connect, "
    "and call that through sync_to_async"
)
_COMMIT_INSIDE: Final = (
    "leave it out, and begin and commit the outermost transaction inside the locked function, or "
    "inside `with client.lock(name):`. With Django's autocommit off, call transaction.commit() "
    "there, as atomic() commits nothing"
)


def _cannot_keep_error(where: str, name: str | None = None) -> UnsupportedError:
    subject = "" if name is None else f"lock {name!r}: "
    return UnsupportedError(f"{subject}until_commit=True can't keep a lock {where}", lock=name)


def _is_in_sqlalchemy_transaction() -> bool:
    if "sqlalchemy" not in sys.modules:
        return False
    from fencelock._scopes._sqlalchemy_open import has_open_transaction

    return has_open_transaction()


def check_until_commit(until_commit: bool | None, *, is_async: bool = False) -> None:
    """Validates the option when a function is decorated.

    Raises:
        InvalidArgumentError: It is neither a bool nor None.
        UnsupportedError: It is True for a coroutine.
    """
    if until_commit is not None and check_bool(until_commit, "until_commit"):
        if is_async:
            raise _cannot_keep_error(_IN_COROUTINE)
        # This installs the hooks in time for the transaction around the first call.
        _is_in_sqlalchemy_transaction()


def call_transaction(name: str, until_commit: bool | None) -> Transaction | None:
    """Returns the transaction that may keep the lock of a call; None if there is none.

    Raises:
        UnsupportedError: `until_commit` is True, and another kind of transaction may be open.
    """
    transaction = open_transaction()
    if not until_commit:
        return transaction
    if transaction is None and is_in_event_loop():
        raise _cannot_keep_error(_IN_COROUTINE, name)
    obstacle: str | None = "without Django, whose transactions are the only ones that it follows"
    if _is_in_sqlalchemy_transaction():
        obstacle = "for the open transaction of SQLAlchemy"
    elif "django.conf" in sys.modules:
        from fencelock._scopes._django_transactions import find_obstacle

        obstacle = find_obstacle()
    if obstacle is not None:
        raise _cannot_keep_error(f"{obstacle}; {_COMMIT_INSIDE}", name)
    return transaction


def call_scope(lock: Lock, until_commit: bool | None = None) -> AbstractContextManager[Lease]:
    """Returns what a decorated call enters to hold `lock`."""
    transaction = call_transaction(lock._name, until_commit)
    if transaction is None:
        return lock
    lease = transaction.take(lock, lambda one: one.acquire(one._enter_timeout), until_commit)
    return transaction.scope(lease, until_commit)


def finish_call(lease: Lease, result: object, until_commit: bool | None = None) -> None:
    """Handles the work that a function leaves to its caller. Call it inside the call's scope.

    Raises:
        UnsupportedError: `until_commit` is True, and the function has left a transaction open.
    """
    if until_commit is False:
        return
    if (transaction := call_transaction(lease._lock._name, until_commit)) is None:
        return
    if until_commit is None:
        transaction.note_result(result)
    elif not transaction.has_pinned(lease):
        where = "for a transaction that the function has left open; begin that before the call"
        raise _cannot_keep_error(where, lease.name)
