"""Reports the transactions of Django. Importing this module installs the hooks.

Django has no signals for transactions, so this module wraps methods of its connections.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"
# ruff: noqa: ANN401

import functools
import threading
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any
from weakref import ref

from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorWrapper

from fencelock import _native
from fencelock._frameworks._statements import has_failed, is_write
from fencelock._scopes._commits import before_commit, note_transaction
from fencelock._scopes._tracking import is_in_event_loop
from fencelock._transactions._kept import PendingJob, Transaction, finders

_ATTRIBUTE = "_fencelock_transaction"
"""The attribute of a connection that has its `_DjangoTransaction`."""

_begun: ContextVar[tuple[ref[_DjangoTransaction], ...]] = ContextVar("fencelock.django", default=())
"""The `atomic` blocks that the current context has begun.

`async_to_sync` and `sync_to_async` carry this variable between a coroutine and the thread that runs
its queries.
"""


class _DjangoTransaction(Transaction):
    """The outermost `atomic` block of a connection, or its work until a manual commit."""

    def __init__(self, connection: Any) -> None:
        super().__init__()
        self._connection = connection
        self._generation = _native.fork_generation()
        self.thread = threading.get_ident()
        # The jobs that have run outside `atomic` with autocommit off, where Django's `on_commit`
        # refuses to register a hook.
        self._manual_jobs: list[PendingJob] = []
        # All finished jobs, in order. Django drops `on_commit` hooks at the rollback of an `atomic`
        # block, but not at a manual `savepoint_rollback`, so that one truncates this list.
        self.jobs: list[PendingJob] = []
        self.jobs_before_savepoint: dict[str, int] = {}

    def counts(self) -> bool:
        """Whether this process may commit the transaction. A `TestCase`'s is never committed."""
        blocks = self._connection.atomic_blocks
        return (
            not self.has_ended
            and self._generation == _native.fork_generation()
            and not any(getattr(block, "_from_testcase", False) for block in blocks)
        )

    def add_job(self, job: PendingJob) -> None:
        self.jobs.append(job)
        if self._connection.in_atomic_block:
            self._connection.on_commit(job)
        else:
            self._manual_jobs.append(job)

    def pending_jobs(self) -> list[PendingJob]:
        hooks = (entry[1] for entry in self._connection.run_on_commit)
        registered = {*self._manual_jobs, *(hook for hook in hooks if type(hook) is PendingJob)}
        return [job for job in self.jobs if job in registered]


def _transaction_of(connection: Any) -> _DjangoTransaction:
    transaction: _DjangoTransaction | None = vars(connection).get(_ATTRIBUTE)
    if transaction is None:
        transaction = vars(connection)[_ATTRIBUTE] = _DjangoTransaction(connection)
    return transaction


def _begun_in_context() -> list[_DjangoTransaction]:
    return [one for weak in _begun.get() if (one := weak()) is not None and not one.has_ended]


def _find_open() -> list[_DjangoTransaction]:
    found = [
        _transaction_of(connection)
        for connection in (connections.all(initialized_only=True) if settings.configured else ())
        if _ATTRIBUTE in vars(connection)
        or (connection.in_atomic_block and not connection.closed_in_transaction)
    ]
    if (begun := _begun_in_context()) and is_in_event_loop():
        # asgiref runs a coroutine's queries in the thread that has begun the transaction, which
        # is never that of the event loop.
        found += [one for one in begun if one.thread != threading.get_ident()]
    return [one for one in found if one.counts()]


def _check(connection: Any) -> None:
    try:
        if (transaction := vars(connection).get(_ATTRIBUTE)) is not None:
            transaction.check()
            transaction.has_failed = bool(has_failed(connection.connection))
        before_commit(connection)
    except BaseException:
        # `atomic` rolls back only after a `DatabaseError`.
        connection.rollback()
        raise


def _end(connection: Any, *, has_committed: bool) -> None:
    note_transaction(connection, is_open=False)
    if (transaction := vars(connection).pop(_ATTRIBUTE, None)) is None:
        return
    try:
        transaction.end(has_committed=has_committed)
    finally:
        # `end` has marked the jobs as done while their locks were held, so Django must not run
        # their `on_commit` hooks again.
        hooks = connection.run_on_commit
        hooks[:] = [entry for entry in hooks if type(entry[1]) is not PendingJob]


def _commit(method: Any, connection: Any) -> None:
    connection.validate_thread_sharing()
    connection.validate_no_atomic_block()
    _check(connection)
    try:
        method(connection)
    except BaseException:
        _end(connection, has_committed=False)
        raise
    _end(connection, has_committed=True)


def _rollback(method: Any, connection: Any) -> None:
    connection.validate_no_atomic_block()
    _close(method, connection)


def _close(method: Any, connection: Any) -> None:
    connection.validate_thread_sharing()
    try:
        method(connection)
    finally:
        _end(connection, has_committed=False)


def _set_autocommit(
    method: Any,
    connection: Any,
    autocommit: bool,
    force_begin_transaction_with_broken_autocommit: bool = False,
) -> None:
    is_atomic = force_begin_transaction_with_broken_autocommit
    # With SQLite and MySQL, turning autocommit on commits an open transaction.
    is_commit = autocommit and _ATTRIBUTE in vars(connection) and not connection.in_atomic_block
    if is_commit:
        _check(connection)
    method(connection, autocommit, is_atomic)
    if is_commit:
        _end(connection, has_committed=True)
    elif is_atomic and not autocommit:
        _begun.set(tuple(map(ref, [*_begun_in_context(), _transaction_of(connection)])))
    note_transaction(connection, is_open=not connection.autocommit)


def _savepoint(method: Any, connection: Any) -> Any:
    sid = method(connection)
    if (transaction := vars(connection).get(_ATTRIBUTE)) is not None and transaction.jobs:
        transaction.jobs_before_savepoint[sid] = len(transaction.jobs)
    return sid


def _savepoint_rollback(method: Any, connection: Any, sid: str | None) -> None:
    method(connection, sid)
    if sid is not None and (transaction := vars(connection).get(_ATTRIBUTE)) is not None:
        del transaction.jobs[transaction.jobs_before_savepoint.get(sid, 0) :]


def _execute(method: Any, cursor: Any, sql: object, *args: Any, **kwargs: Any) -> Any:
    # With autocommit off, a connection is always in a transaction. That transaction is recorded
    # only at its first write, as an idle connection would otherwise keep released locks held.
    connection = cursor.db
    is_manual = not (connection.in_atomic_block and connection.commit_on_exit)
    if is_manual and not connection.autocommit and is_write(sql):
        _transaction_of(connection)
    return method(cursor, sql, *args, **kwargs)


def _wrap(owner: type, name: str, hook: Callable[..., Any]) -> None:
    """Replaces a method by `hook`, which gets the original method as its first argument."""
    method = getattr(owner, name)
    wrapper = functools.wraps(method)(lambda *args, **kwargs: hook(method, *args, **kwargs))
    setattr(owner, name, wrapper)


_wrap(BaseDatabaseWrapper, "commit", _commit)
_wrap(BaseDatabaseWrapper, "rollback", _rollback)
_wrap(BaseDatabaseWrapper, "close", _close)
_wrap(BaseDatabaseWrapper, "set_autocommit", _set_autocommit)
_wrap(BaseDatabaseWrapper, "savepoint", _savepoint)
_wrap(BaseDatabaseWrapper, "savepoint_rollback", _savepoint_rollback)
_wrap(CursorWrapper, "_execute_with_wrappers", _execute)
finders.append(_find_open)
