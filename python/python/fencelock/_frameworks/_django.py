"""Reports the transactions of Django. Importing this module installs the hooks.

An `atomic` block counts even without a write, which may follow the release. A read-only one counts
only for its `on_commit` hooks. With autocommit off, a transaction counts only after a write, as an
idle connection would otherwise keep locks.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"
# ruff: noqa: ANN401

import re
import threading
from collections.abc import Iterator
from contextvars import Context, ContextVar
from functools import partial
from typing import Any, Final

from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorDebugWrapper, CursorWrapper
from django.db.transaction import Atomic

from fencelock._frameworks import _drivers, _executors, _threads  # noqa: F401
from fencelock._frameworks._drivers import IS_BUSY, IS_EXPOSED, call_unexposed
from fencelock._frameworks._statements import is_aborted, is_read_only, is_write, read_access_mode
from fencelock._frameworks._wrapping import install
from fencelock._process._leases import LockKey
from fencelock._scopes._commits import before_commit, note_transaction
from fencelock._scopes._tracking import is_in_event_loop
from fencelock._transactions import _callers, _kept
from fencelock._transactions._holds import clock, find_loans
from fencelock._transactions._transaction import RIVAL, Transaction, keepers, refusal_error

_RECORD: Final = "_fencelock_transaction"
"""The attribute of a connection that has its `_DjangoTransaction`."""

_COMMITTED: Final = "_fencelock_committed"
"""The attribute of a connection that has its committed transaction until its hooks run, or None.

A connection lacks the attribute until this module has seen a transaction begin or end.
"""

_RUNS_HOOKS: Final = "run_commit_hooks_on_set_autocommit_on"

_RESULTS: Final = CursorWrapper.WRAP_ERROR_ATTRS | {"close", "description", "lastrowid", "rowcount"}
"""The attributes of a driver's cursor that give the program no way to send a statement."""

_READS_NOTHING: Final = re.compile(r"(?is)BEGIN|SAVEPOINT|RELEASE|ROLLBACK|SET|INSERT(?!.*SELECT)")
"""Matches what a second alias needs to add rows to a log, which are to outlast a rollback."""

_last_begin: ContextVar[int] = ContextVar("fencelock.django", default=-1)
"""The `clock` at which the current context has last entered an `atomic` block."""


class _InThread(Transaction):
    """A keeper of locks that belongs to the thread of its connection."""

    def __init__(self, thread: int) -> None:
        super().__init__()
        self.thread = thread

    def is_bound_to_caller(self) -> bool:
        return self.thread == threading.get_ident() and not is_in_event_loop()

    def join(self) -> None:
        """Does nothing: a caller is inside from the `atomic` block's start, or from a statement."""


class _Hooks(_InThread):
    """Keeps one lock after the commit, for the `on_commit` hooks that were registered under it."""

    registered_at = 0.0

    def end_after(self, registered_at: float) -> None:
        """Runs as a hook itself. If the lock was held several times, only the last one ends it."""
        if registered_at == self.registered_at:
            self.end(has_committed=True)


class _DjangoTransaction(_InThread):
    """The outermost `atomic` block of a connection, or its work until a manual commit.

    Attributes:
        last_hook: The `clock` at which the last `on_commit` hook was registered.
        is_read_only: What a statement such as `SET TRANSACTION` has said; None if there was none.
        hooks: The keepers of the locks that outlast the commit.
    """

    last_hook = -1
    is_read_only: bool | None = None

    def __init__(self, connection: Any) -> None:
        super().__init__(threading.get_ident())
        self._connection = connection
        self.hooks: dict[LockKey, _Hooks] = {}
        _callers.enter(self, self.thread)

    def has_user(self, user: object) -> bool:
        # asgiref runs a coroutine's queries in a thread, and carries the context there and back.
        return user == threading.get_ident() or is_in_event_loop()

    def find_counting(self, began: float = -1) -> list[Transaction]:
        """A read-only transaction counts if it has got a hook since `began`, as that may write."""
        connection = self._connection
        # The transaction of a `TestCase` is never committed.
        for block in connection.atomic_blocks:
            if getattr(block, "_from_testcase", False):
                return []
        if self.has_write:
            return [self]
        if (can_only_read := self.is_read_only) is None:
            can_only_read = is_read_only(vars(connection)["connection"])
        may_write = not can_only_read or self.last_hook > began
        return [self] if connection.in_atomic_block and may_write else []

    def find_keepers(self, key: LockKey, began: float) -> list[Transaction]:
        connection = self._connection
        if vars(connection).get(IS_EXPOSED):
            self.note_use()
        # Without this transaction, an `atomic` block under the lock would have run its hooks there.
        has_hooks = self.last_hook > began and _last_begin.get() > began
        if not (has_hooks and connection.in_atomic_block and connection.commit_on_exit):
            return self.find_counting(began) if self.last_use > began else []
        if not self.find_counting():
            return []
        if (hooks := self.hooks.get(key)) is None:
            hooks = self.hooks[key] = _Hooks(self.thread)
        if hooks.registered_at < self.last_hook:
            hooks.registered_at = self.last_hook
            # `on_commit` would tie this entry to the savepoints, and can't run in an event loop.
            end = partial(hooks.end_after, self.last_hook)
            connection.run_on_commit.append((set(), end, False))
        return [self, hooks]

    def note_job(self, began: float) -> None:
        # A rollback drops the job's hooks, so the job must then run again.
        if self.last_hook > began:
            self.note_use()

    def end_hooks(self) -> None:
        """Frees the locks that are still kept for hooks, which have failed or will never run."""
        while self.hooks:
            self.hooks.popitem()[1].end(has_committed=False)


def _open_record(connection: Any) -> _DjangoTransaction:
    transaction: _DjangoTransaction | None = vars(connection).get(_RECORD)
    if transaction is None:
        transaction = vars(connection)[_RECORD] = _DjangoTransaction(connection)
        # With autocommit off, a transaction from before this module's import may have written.
        is_older = _COMMITTED not in vars(connection)
        transaction.has_write = is_older and not connection.in_atomic_block
    return transaction


def _check(connection: Any) -> None:
    try:
        if (transaction := vars(connection).get(_RECORD)) is not None:
            transaction.check()
            driver_connection = vars(connection)["connection"]
            transaction.is_aborted = bool(transaction.jobs and is_aborted(driver_connection))
        before_commit(connection)
    except BaseException:
        # `atomic` rolls back only after a `DatabaseError`.
        connection.rollback()
        raise


def _end(connection: Any, *, has_committed: bool) -> None:
    note_transaction(connection, is_open=False)
    vars(connection)[_COMMITTED] = None
    if (transaction := vars(connection).pop(_RECORD, None)) is None:
        return
    if has_committed and transaction.hooks:
        vars(connection)[_COMMITTED] = transaction
        # A client must not close before its last lock ends.
        last = max(transaction.hooks.values(), key=lambda hooks: hooks.registered_at)
        last.closes, transaction.closes = transaction.closes, []
    else:
        transaction.end_hooks()
    transaction.end(has_committed=has_committed)


def _commit(method: Any, connection: Any) -> None:
    connection.validate_thread_sharing()
    connection.validate_no_atomic_block()
    _check(connection)
    try:
        call_unexposed(method, connection)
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
        call_unexposed(method, connection)
    finally:
        _end(connection, has_committed=False)


def _set_autocommit(method: Any, connection: Any, autocommit: bool, *args: Any, **kw: Any) -> None:
    # Only `atomic` passes `force_begin_transaction_with_broken_autocommit`.
    is_atomic, state = any((*args, *kw.values())), vars(connection)
    # With SQLite and MySQL, turning autocommit on commits an open transaction.
    is_commit = autocommit and _RECORD in state and not connection.in_atomic_block
    if is_commit:
        _check(connection)
    committed, state[_COMMITTED] = state.get(_COMMITTED), None
    # Django would run the hooks of a committed transaction, which are the program's code.
    has_hooks = autocommit and state[_RUNS_HOOKS]
    if has_hooks:
        state[_RUNS_HOOKS] = False
    try:
        call_unexposed(method, connection, autocommit, is_atomic)
        if has_hooks:
            connection.run_and_clear_commit_hooks()
    finally:
        if committed is not None:
            committed.end_hooks()
    if is_commit:
        _end(connection, has_committed=True)
    elif is_atomic and not autocommit:
        _open_record(connection)
    note_transaction(connection, is_open=not connection.autocommit)


def _enter_atomic(method: Any, block: Any) -> None:
    _last_begin.set(next(clock))
    method(block)


def _on_commit(method: Any, connection: Any, *args: Any, **kwargs: Any) -> None:
    method(connection, *args, **kwargs)
    if connection.in_atomic_block and not connection.closed_in_transaction:
        _open_record(connection).last_hook = next(clock)


def _database_of(connection: Any) -> object:
    found = [str(connection.settings_dict[key]) for key in ("HOST", "PORT", "NAME")]
    return connection if ":memory:" in found else (connection.vendor, found)


def _check_no_rival(connection: Any) -> None:
    """Refuses a statement that would miss the writes of a transaction whose lease it runs under."""
    for name, owners in find_loans():
        alive = (one for weak in owners if isinstance(one := weak(), _DjangoTransaction))
        writers = [one._connection for one in alive if one.has_write and not one.has_ended]
        if connection not in writers and _database_of(connection) in map(_database_of, writers):
            raise refusal_error(name, RIVAL)


def _execute(method: Any, cursor: Any, *args: Any, **kwargs: Any) -> Any:
    connection, sql = cursor.db, args[0] if args else None
    if keepers and not _READS_NOTHING.match(str(sql)):
        _check_no_rival(connection)
    if connection.autocommit or connection.closed_in_transaction:
        return call_unexposed(method, cursor, *args, **kwargs)
    transaction = _open_record(connection)
    _callers.enter(transaction, threading.get_ident())
    transaction.note_use()
    if not transaction.has_write:
        transaction.has_write = is_write(sql, transaction.is_read_only)
        # PostgreSQL restores the mode at the end of a savepoint.
        if (mode := read_access_mode(sql)) is not None:
            transaction.is_read_only = mode and not any(connection.savepoint_ids)
    transaction.note_statement(sql)
    try:
        return call_unexposed(method, cursor, *args, **kwargs)
    finally:
        transaction.note_idle()


def _get_driver_connection(connection: Any) -> Any:
    if not (state := vars(connection)).get(IS_BUSY) and state.get("connection") is not None:
        state[IS_EXPOSED] = True
        if connection.in_atomic_block and not connection.closed_in_transaction:
            _open_record(connection)
    return state.get("connection")


def _set_driver_connection(connection: Any, driver_connection: object) -> None:
    vars(connection).update({"connection": driver_connection, IS_EXPOSED: False})


def _get_driver_cursor(cursor: Any) -> Any:
    _get_driver_connection(cursor.db)
    return vars(cursor)["cursor"]


def _get_from_driver_cursor(method: Any, cursor: Any, name: str) -> Any:
    """Counts a fetch as a use. Other attributes, such as psycopg's `copy`, expose the driver."""
    if name not in _RESULTS:
        return method(cursor, name)
    if (transaction := vars(cursor.db).get(_RECORD)) is not None:
        transaction.last_use = next(clock)
    return call_unexposed(method, cursor, name)


def _iterate(_method: Any, cursor: Any) -> Iterator[Any]:
    """Does what Django's generator does, without exposing the driver's cursor."""
    with cursor.db.wrap_database_errors:
        yield from vars(cursor)["cursor"]


def _adopt_exposed() -> None:
    """Finds the connections whose driver the program has got before these hooks."""
    for connection in _drivers.find_instances(BaseDatabaseWrapper):
        if (state := vars(connection)).get("connection") is not None:
            thread = connection._thread_ident
            if _drivers.is_exposed([state["connection"]], is_idle=thread == threading.get_ident()):
                # In another context, the caller does not enter a transaction that is not its own.
                Context().run(_get_driver_connection, connection)
                state[IS_EXPOSED] = True
                if (transaction := state.get(_RECORD)) is not None:
                    transaction.thread = thread
                    _callers.older.append((thread, transaction.weak))


install(
    (BaseDatabaseWrapper, "commit", _commit),
    (BaseDatabaseWrapper, "rollback", _rollback),
    (BaseDatabaseWrapper, "close", _close),
    (BaseDatabaseWrapper, "set_autocommit", _set_autocommit),
    (BaseDatabaseWrapper, "on_commit", _on_commit),
    (BaseDatabaseWrapper, "_cursor", call_unexposed),
    (BaseDatabaseWrapper, "ensure_connection", call_unexposed),
    (BaseDatabaseWrapper, "close_if_unusable_or_obsolete", call_unexposed),
    (Atomic, "__enter__", _enter_atomic),
    (CursorWrapper, "_execute_with_wrappers", _execute),
    (CursorWrapper, "callproc", _execute),
    (CursorWrapper, "__getattr__", _get_from_driver_cursor),
    (CursorWrapper, "__iter__", _iterate),
    (CursorDebugWrapper, "execute", call_unexposed),
    (CursorDebugWrapper, "executemany", call_unexposed),
)
CursorWrapper.cursor = property(_get_driver_cursor, lambda own, raw: vars(own).update(cursor=raw))
BaseDatabaseWrapper.connection = property(_get_driver_connection, _set_driver_connection)
_kept.is_enabled = True
_adopt_exposed()
