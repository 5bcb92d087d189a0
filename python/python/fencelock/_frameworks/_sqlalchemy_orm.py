"""Reports the transactions of SQLAlchemy's sessions. Importing this module installs the hooks."""

# ruff: noqa: ANN401

import threading
from contextlib import suppress
from typing import Any, Final
from weakref import ref

from sqlalchemy import event, inspect
from sqlalchemy.engine import Connection, Engine, RootTransaction
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm.session import Session, SessionTransaction, SessionTransactionState, _sessions
from sqlalchemy.orm.state import InstanceState
from sqlalchemy.util import ThreadLocalRegistry

from fencelock._frameworks import _sqlalchemy
from fencelock._frameworks._drivers import IS_EXPOSED
from fencelock._frameworks._sqlalchemy import RECORD, TEST_OPTION, can_count, transaction_of, wait
from fencelock._frameworks._wrapping import install
from fencelock._transactions._holds import note_use
from fencelock._transactions._transaction import PendingJob, Transaction

_THREAD: Final = "_fencelock_thread"
"""The attribute of a session that has the thread for which a `scoped_session` keeps it."""


class _SessionTransaction(_sqlalchemy.AlchemyTransaction):
    """The outermost transaction of a session. Unflushed changes count as writes, too."""

    def is_in_threads_session(self) -> bool:
        return getattr(self._owner(), _THREAD, None) is threading.current_thread()

    def find_counting(self) -> list[Transaction]:
        if (session := self._owner()) is None:
            return []
        # Another thread may be flushing, which sets `has_write` before the session is clean.
        if not session._is_clean():
            self.has_write = True
        if not self.has_write:
            return []
        # Pending changes will be written to the session's connection, and await its commit, too.
        bind = session.bind
        if isinstance(bind, Connection) and can_count(bind) and (outer := transaction_of(bind)):
            outer.has_write = True
            return [self, outer]
        return [self]

    def find_engines(self) -> list[Engine]:
        if (session := self._owner()) is None or (root := session.get_transaction()) is None:
            return []
        binds = list(root._connections)
        for model in set(map(type, (*session.new, *session.deleted, *session.dirty))):
            with suppress(UnboundExecutionError):
                binds.append(session.get_bind(inspect(model)))
        return [bind.engine for bind in binds]

    def add_job(self, job: PendingJob) -> None:
        # A session sends `SAVEPOINT` only with the first statement inside it, or never.
        savepoint = session.get_nested_transaction() if (session := self._owner()) else None
        while savepoint is not None:
            # A strong reference would keep the session from being collected.
            self.jobs_before_savepoint.setdefault(ref(savepoint), len(self.jobs))
            savepoint = savepoint.parent
        super().add_job(job)

    def note_commit(self, committed: RootTransaction) -> None:
        # End after the session's last connection, so that its listeners find the locks free.
        root = session.get_transaction() if (session := self._owner()) else None
        if root is not None and root._state is SessionTransactionState.PREPARED:
            begun = (entry[1] for entry in root._connections.values())
            if all(one is committed or not one.is_active for one in begun):
                self.end(wait, has_committed=True)


def _note_use(session: Session) -> _SessionTransaction | None:
    """Notes a use of a session. Returns the record of its transaction, if that is open."""
    transaction: _SessionTransaction | None = vars(session).get(RECORD)
    if transaction is None or transaction.has_ended:
        if session._transaction is None or not session._transaction.is_active:
            return None
        transaction = vars(session)[RECORD] = _SessionTransaction(session)
        bind = session.bind
        if isinstance(bind, Connection) and bind._execution_options.get(TEST_OPTION):
            # A session that has joined a test's transaction behaves as it does at a real commit.
            if not event.contains(session, "before_commit", _check_in_test):
                event.listen(session, "before_commit", _check_in_test)
                event.listen(session, "after_commit", _end_in_test, insert=True)
    note_use(transaction)
    return transaction


def _check_in_test(session: Session) -> None:
    if not session.in_nested_transaction() and (transaction := vars(session).get(RECORD)):
        transaction.check(wait)


def _end_in_test(session: Session) -> None:
    if not session.in_nested_transaction() and (transaction := vars(session).get(RECORD)):
        transaction.end(wait, has_committed=True)


def _connect(method: Any, begun: SessionTransaction, bind: Any, *args: Any, **kwargs: Any) -> Any:
    """Ties a session's connection to its record. This also runs in `Session.connection`."""
    connection = method(begun, bind, *args, **kwargs)
    state, transaction = vars(connection), _note_use(begun.session)
    if transaction is None or (known := state.get(RECORD)) is transaction:
        return connection
    if known is not None and transaction.weak in known.sessions:
        return connection
    # A record that locks may know of must not be replaced.
    if isinstance(bind, Connection) or (known and (known.native or IS_EXPOSED in state)):
        if (outer := transaction_of(connection)) is not None:
            outer.sessions.add(transaction, None)
        return connection
    if known is not None:
        # A listener has run a statement, or the connection is older than these hooks.
        transaction.has_write |= known.has_write
    elif RECORD not in state:
        transaction.has_write |= can_count(connection)
    state[RECORD] = transaction
    return connection


def _close(method: Any, ending: SessionTransaction, *args: Any, **kwargs: Any) -> None:
    state, has_committed = vars(ending.session), ending._state is SessionTransactionState.COMMITTED
    transaction = state.pop(RECORD, None) if ending.parent is None else state.get(RECORD)
    try:
        method(ending, *args, **kwargs)
    finally:
        if transaction is not None and ending.parent is None:
            transaction.end(wait, has_committed=has_committed)
        elif transaction is not None and ending.nested and not has_committed:
            first = transaction.jobs_before_savepoint.get(ref(ending), len(transaction.jobs))
            transaction.undo_jobs(first)


def _modify(method: Any, state: InstanceState[Any], *args: Any, **kwargs: Any) -> None:
    method(state, *args, **kwargs)
    if state.session_id and (session := _sessions.get(state.session_id)) is not None:
        _note_use(session)


def _attach(method: Any, session: Session, *args: Any, **kwargs: Any) -> Any:
    """Notes an object that is added or deleted."""
    is_new = method(session, *args, **kwargs)
    _note_use(session)
    return is_new


def _find_scoped(method: Any, registry: ThreadLocalRegistry[Any]) -> object:
    """Notes the thread of a `scoped_session`. A try there would miss a lock that it keeps."""
    if isinstance(found := method(registry), Session):
        setattr(found, _THREAD, threading.current_thread())
    return found


install(
    (SessionTransaction, "close", _close),
    (Session, "__init__", _sqlalchemy.note_creator),
    (SessionTransaction, "_connection_for_bind", _connect),
    (InstanceState, "_modified_event", _modify),
    (Session, "_before_attach", _attach),
    (ThreadLocalRegistry, "__call__", _find_scoped),
)
