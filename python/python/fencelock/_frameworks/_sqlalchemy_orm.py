"""Reports the transactions of SQLAlchemy's sessions. Importing this module installs the hooks."""

import functools
import threading
from collections.abc import Iterator
from contextlib import suppress
from typing import Any, Final
from weakref import ref

from sqlalchemy import event, inspect
from sqlalchemy.engine import Connection, Engine
from sqlalchemy.exc import UnboundExecutionError
from sqlalchemy.orm.session import Session, SessionTransaction, _sessions
from sqlalchemy.orm.state import InstanceState
from sqlalchemy.util import ThreadLocalRegistry

from fencelock._frameworks._sqlalchemy import (
    CREATOR,
    AlchemyTransaction,
    by_root,
    can_count,
    note_change,
    note_use,
    transaction_of,
    wait,
)
from fencelock._transactions import _callers
from fencelock._transactions._kept import Transaction

_THREAD: Final = "_fencelock_thread"
"""The attribute of a session that has the thread for which a `scoped_session` keeps it."""


class _SessionTransaction(AlchemyTransaction):
    """The outermost transaction of a session. Unflushed changes count as writes, too."""

    def is_in_threads_session(self) -> bool:
        return getattr(self.find_owner(), _THREAD, None) is threading.current_thread()

    def find_counting(self) -> Iterator[Transaction]:
        if (root := self.root()) is None:
            return
        session = root.session
        if not self.has_write:
            try:
                self.has_write = bool(session.new or session.deleted or session.dirty)
            except RuntimeError:
                # A thread that has outlived the lock's block is changing these sets.
                self.has_write = True
        if not self.has_write:
            return
        yield self
        # Pending changes will be written to the session's connection, and await its commit, too.
        bind = session.bind
        if isinstance(bind, Connection) and can_count(bind) and (outer := transaction_of(bind)):
            outer.has_write = True
            note_use(outer)
            yield outer

    def find_engines(self) -> list[Engine]:
        if (root := self.root()) is None:
            return []
        session, binds = root.session, list(root._connections)
        for model in set(map(type, (*session.new, *session.deleted, *session.dirty))):
            with suppress(UnboundExecutionError):
                binds.append(session.get_bind(inspect(model)))
        return [bind.engine for bind in binds]

    def open_savepoints(self) -> Iterator[object]:
        root = self.root()
        savepoint = None if root is None else root.session.get_nested_transaction()
        while savepoint is not None:
            # Yield a weak reference, as a strong one would keep the session from being collected.
            yield ref(savepoint)
            savepoint = savepoint.parent

    def leave_connections(self) -> None:
        """Stops following the statements of the joined connections."""
        while self.joined:
            self.joined.pop().sessions.remove(self)


def _transaction_of(session: Session) -> _SessionTransaction | None:
    if (root := session.get_transaction()) is None:
        return None
    transaction = by_root.get(root)
    if not isinstance(transaction, _SessionTransaction):
        transaction = by_root[root] = _SessionTransaction(root, session)
    return transaction


@event.listens_for(Session, "after_transaction_create")
def _note_use(session: Session, *_details: object) -> None:
    if (transaction := _transaction_of(session)) is not None:
        note_use(transaction)


def _note_change(session: Session) -> None:
    if (transaction := _transaction_of(session)) is not None:
        note_change(transaction)


@event.listens_for(Session, "after_begin")
def _note_connection(session: Session, begun: SessionTransaction, connection: Connection) -> None:
    transaction, root = _transaction_of(session), connection.get_transaction()
    if begun.parent is not None or transaction is None or root is None:
        return
    *_, is_own_connection = begun._connections[connection]
    if is_own_connection:
        by_root[root] = transaction
    elif (outer := transaction_of(connection)) is not None:
        outer.sessions.append(transaction)
        transaction.joined.append(outer)


@event.listens_for(Session, "before_commit")
def _check_without_real_commit(session: Session) -> None:
    """Lets a session that has joined a test's transaction fail as it does at a real commit."""
    bind, transaction = session.bind, _transaction_of(session)
    is_in_test = isinstance(bind, Connection) and not can_count(bind)
    if is_in_test and transaction is not None and not session.in_nested_transaction():
        transaction.check(wait)


@event.listens_for(Session, "after_commit", insert=True)
def _note_commit(session: Session) -> None:
    if not session.in_nested_transaction() and (transaction := _transaction_of(session)):
        transaction.end(wait, has_committed=True)


@event.listens_for(Session, "after_rollback", insert=True)
def _note_rollback(session: Session) -> None:
    if (transaction := _transaction_of(session)) is None:
        return
    if (savepoint := session.get_nested_transaction()) is None:
        transaction.end(wait, has_committed=False)
    else:
        transaction.drop_jobs(ref(savepoint))


@event.listens_for(Session, "after_transaction_end", insert=True)
def _note_end(_session: Session, ended: SessionTransaction) -> None:
    if isinstance(transaction := by_root.pop(ended, None), _SessionTransaction):
        transaction.leave_connections()
        transaction.end(wait, has_committed=False)


def _note_creators() -> None:
    """Wraps the constructor of sessions, which has no event."""
    initialize = Session.__init__

    @functools.wraps(initialize)
    def note_creator(session: Session, *args: Any, **kwargs: Any) -> None:  # noqa: ANN401
        setattr(session, CREATOR, _callers.register())
        initialize(session, *args, **kwargs)

    Session.__init__ = note_creator  # type: ignore[method-assign,assignment]


def _note_lookups() -> None:
    """Wraps `Session.get`, which has no event if it finds its object in the identity map."""
    get = Session.get

    @functools.wraps(get)
    def note_lookup(session: Session, *args: Any, **kwargs: Any) -> Any:  # noqa: ANN401
        _note_use(session)
        return get(session, *args, **kwargs)

    Session.get = note_lookup  # type: ignore[method-assign,assignment]


def _note_changes() -> None:
    """Wraps the two methods through which every change to a session's objects passes.

    Events would not do: `before_attach` misses the deletion of a loaded object, and attribute
    events would need a listener for each attribute of each model.
    """
    modify, attach = InstanceState._modified_event, Session._before_attach

    @functools.wraps(modify)
    def note_modify(state: InstanceState[Any], *args: Any, **kwargs: Any) -> None:  # noqa: ANN401
        modify(state, *args, **kwargs)
        if state.session_id and (session := _sessions.get(state.session_id)) is not None:
            _note_change(session)

    @functools.wraps(attach)
    def note_attach(session: Session, *args: Any, **kwargs: Any) -> bool:  # noqa: ANN401
        if is_new := attach(session, *args, **kwargs):
            _note_use(session)
        else:
            _note_change(session)
        return is_new

    InstanceState._modified_event = note_modify  # type: ignore[method-assign,assignment]
    Session._before_attach = note_attach  # type: ignore[method-assign,assignment]


def _note_threads() -> None:
    """Wraps the registry in which a `scoped_session` keeps one session for each thread."""
    find = ThreadLocalRegistry.__call__

    @functools.wraps(find)
    def note_thread(registry: ThreadLocalRegistry[Any]) -> object:
        if isinstance(found := find(registry), Session):
            setattr(found, _THREAD, threading.current_thread())
        return found

    ThreadLocalRegistry.__call__ = note_thread  # type: ignore[method-assign,assignment]


def _adopt_open_transactions() -> None:
    """Registers the transactions that were open before the hooks, which missed their writes."""
    for session in list(_sessions.values()):
        if (root := session.get_transaction()) and (transaction := _transaction_of(session)):
            note_use(transaction)
            for connection in {entry[0] for entry in root._connections.values()}:
                _note_connection(session, root, connection)
                transaction.has_write |= can_count(connection)


_note_creators()
_note_lookups()
_note_changes()
_note_threads()
_adopt_open_transactions()
