"""Reports the transactions of SQLAlchemy's connections. Importing this module installs the hooks.

A transaction *counts* if it keeps the leases under which it was used. Even a read begins a
transaction, so one counts only after a write. It *lends* a kept lease to a later acquire of the
same lock. The lease's *owners* are the transactions that keep it.

`_holds` finds the callers that a transaction has to do with. `_sqlalchemy_orm` reports the
transactions of sessions.
"""

# ruff: noqa: ANN401

import sys
from collections.abc import Callable
from contextlib import closing, suppress
from typing import Any, Final
from weakref import ref

from sqlalchemy.engine import Connection, Engine, RootTransaction, TwoPhaseTransaction
from sqlalchemy.util import await_only

from fencelock._frameworks import _drivers, _threads  # noqa: F401
from fencelock._frameworks._drivers import IS_BUSY, IS_EXPOSED, call_unexposed
from fencelock._frameworks._statements import has_begun, is_aborted, is_write, read_access_mode
from fencelock._frameworks._wrapping import install
from fencelock._process import _greenlets
from fencelock._scopes._commits import before_commit, note_transaction
from fencelock._transactions import _callers, _holds, _kept
from fencelock._transactions._transaction import RIVAL, Transaction, keepers, refusal_error

TEST_OPTION: Final = "fencelock_test_transaction"
"""The execution option of a connection whose transaction surrounds a test, and so never counts."""

RECORD: Final = "_fencelock_transaction"
"""The attribute of a connection or session that has our record of its transaction, or None.

A connection that a session has opened shares the session's record. A connection lacks the attribute
if its transaction is older than these hooks.
"""

_CREATOR: Final = "_fencelock_creator"
"""The attribute of a connection or session that has the `Caller` who created it."""

_READ_ONLY: Final = "_fencelock_read_only"
"""The attribute of a connection that has its transaction, if a statement has made it read-only."""


class AlchemyTransaction(Transaction):
    """The outermost transaction of a connection. A subclass stands for that of a session.

    Attributes:
        sessions: The transactions of the sessions that have joined this connection's transaction.
    """

    def __init__(self, owner: Any) -> None:
        """`owner` is the connection or session."""
        super().__init__()
        self._owner = ref(owner)
        self.sessions: _callers.Table[None] = _callers.Table()
        self.creator = vars(owner).get(_CREATOR)
        if self.creator is not None:
            self.creator.transactions.add(self, None)

    def find_owner(self) -> Any:
        return self._owner()

    def find_counting(self) -> list[Transaction]:
        # The hooks miss the end of a commit that was running when they attached.
        is_open = (connection := self._owner()) is not None and connection.in_transaction()
        return [self] if self.has_write and is_open else []

    def find_users(self) -> list[Any]:
        """Returns this transaction, and those of the sessions that have joined it."""
        return [self, *self.sessions.find_open()] if self.sessions else [self]

    def find_engines(self) -> list[Engine]:
        """Returns the engines that the transaction uses, or will use for its pending changes."""
        return [] if (connection := self._owner()) is None else [connection.engine]

    def is_rival(self, owners: _holds.Owners, engines: list[Engine] | None = None) -> bool:
        """Whether this is another transaction than `owners`, on the database of an open one."""
        if self.weak in owners:
            return False
        alive = (one for weak in owners if isinstance(one := weak(), AlchemyTransaction))
        others = [one for one in alive if not one.has_ended]
        own = {*self.find_users(), *self.find_counting()}
        if any(one in own or self.weak in one.sessions for one in others):
            return False
        databases = set(map(_database_of, engines or self.find_engines()))
        return any(_database_of(each) in databases for one in others for each in one.find_engines())

    def note_loan(self, name: str, owners: _holds.Owners) -> None:
        if self.is_rival(owners):
            self.refusal = name, RIVAL

    def note_commit(self, _committed: RootTransaction) -> None:
        """Notes that the database has committed one of this transaction's connections."""
        self.end(wait, has_committed=True)


def _database_of(engine: Engine) -> object:
    """Identifies an engine's database. If the URL names none, only the pool tells it apart."""
    url = engine.url
    if url.database in (None, "", ":memory:"):
        return engine.pool
    return url.get_backend_name(), url.host, url.port, url.database


def wait(block: Callable[[], Any], begin: Callable[..., Any]) -> Any:
    """Runs an engine operation in a hook, without blocking the loop of SQLAlchemy's asyncio."""
    greenlet = sys.modules.get("greenlet")
    if greenlet is None or type(greenlet.getcurrent()).__name__ != "_AsyncIoGreenlet":
        return _greenlets.call(block, begin)
    from fencelock.aio._port import run_operation

    return await_only(run_operation(begin))


def transaction_of(connection: Connection) -> AlchemyTransaction | None:
    """Returns the record of a connection's open transaction; None if it has none."""
    state = vars(connection)
    transaction: AlchemyTransaction | None = state.get(RECORD)
    if transaction is None and connection.in_transaction():
        may_have_written = RECORD not in state and can_count(connection)
        transaction = state[RECORD] = AlchemyTransaction(connection)
        transaction.has_write = may_have_written
    return transaction


def _is_autocommit(connection: Connection) -> bool:
    if connection._is_autocommit_isolation():
        return True
    if (pooled := connection._dbapi_connection) is None:
        return False
    is_on = False
    # A dialect may have no answer, and SQLite gives none to another thread.
    with suppress(Exception):
        is_on = getattr(pooled.dbapi_connection, "autocommit", None) is True
        is_on = is_on or connection.dialect.detect_autocommit_setting(pooled.dbapi_connection)  # type: ignore[arg-type]
    # SQLAlchemy's manual has SQLite's users turn this mode on, and send `BEGIN` in a listener.
    return is_on and not has_begun(pooled.driver_connection)


def can_count(connection: Connection) -> bool:
    """Whether a connection's writes await a real commit."""
    return not connection._execution_options.get(TEST_OPTION) and not _is_autocommit(connection)


def note_creator(method: Any, owner: Any, *args: Any, **kwargs: Any) -> None:
    """Wraps the constructor of connections and sessions."""
    vars(owner)[_CREATOR] = _callers.register()
    method(owner, *args, **kwargs)
    # The engine's execution options are set through the driver's connection.
    vars(owner).pop(IS_EXPOSED, None)


def _begin(method: Any, root: RootTransaction, connection: Connection) -> None:
    _call_driver(connection, method, root, connection)
    (state := vars(connection))[RECORD] = None
    note_transaction(connection, is_open=True)
    if IS_EXPOSED in state:
        _expose(connection)


def _note_use(transaction: AlchemyTransaction, connection: Connection, sql: object) -> list[Any]:
    """Notes a statement before it is sent. Returns the transactions that it is part of."""
    # Under a lease that another transaction has lent, a read would miss that one's changes, and a
    # write could wait forever for one of its rows.
    for name, owners in _holds.find_loans() if keepers else ():
        if transaction.is_rival(owners, [connection.engine]):
            raise refusal_error(name, RIVAL)
    users = transaction.find_users()
    for one in users:
        if one.refusal is not None and is_write(sql):
            raise refusal_error(*one.refusal)
        _holds.note_use(one)
        if not one.has_write and is_write(sql):
            # A test's outer transaction never keeps locks, but a session that has joined it does,
            # until the session's own commit.
            is_joined = one is not transaction and not _is_autocommit(connection)
            is_read_only = vars(connection).get(_READ_ONLY) is connection._transaction
            one.has_write = is_write(sql, is_read_only) and (is_joined or can_count(connection))
    return users


def _call_driver(connection: Connection, method: Any, *args: Any) -> Any:
    """Calls a method of SQLAlchemy whose use of `Connection.connection` is not the program's."""
    state = vars(connection)
    was_busy, state[IS_BUSY] = state.get(IS_BUSY), True
    try:
        return method(*args)
    finally:
        state[IS_BUSY] = was_busy


def _execute(method: Any, connection: Connection, dialect: Any, context: Any, *args: Any) -> Any:
    transaction = transaction_of(connection)
    users = () if transaction is None else _note_use(transaction, connection, context.statement)
    for one in users:
        one.note_statement(context.statement)
    # PostgreSQL restores the mode at the end of a savepoint.
    if context.is_text and (mode := read_access_mode(context.statement)) is not None:
        is_set = mode and not connection.in_nested_transaction()
        vars(connection)[_READ_ONLY] = is_set and connection._transaction
    try:
        return _call_driver(connection, method, connection, dialect, context, *args)
    finally:
        for one in users:
            one.note_idle()


def _expose(connection: Connection) -> None:
    """Counts the driver's connection as a write under each lock, as its statements are unseen."""
    vars(connection)[IS_EXPOSED] = True
    if transaction := transaction_of(connection):
        sql = "SELECT" if connection._execution_options.get("postgresql_readonly") else None
        for one in _note_use(transaction, connection, sql):
            one.last_use = sys.maxsize


def _get_driver_connection(method: Any, connection: Connection) -> Any:
    if not vars(connection).get(IS_BUSY):
        _expose(connection)
    return method(connection)


def _list_layers(connection: Connection) -> list[Any]:
    pooled: Any = connection._dbapi_connection
    layers = (pooled, pooled.dbapi_connection, pooled.driver_connection)
    return [*{id(one): one for one in layers if one is not None}.values()]


def _adopt_exposed() -> None:
    """Finds the connections whose driver the program has got before these hooks.

    SQLAlchemy doesn't say whose they are. A single one is taken for the caller's. Any other user's
    commit fails if it has released a lock that its transaction did not keep.
    """
    found = []
    for connection in _drivers.find_instances(Connection):
        # The connection is closed, or another thread is opening or closing it.
        with suppress(AttributeError):
            if _drivers.is_exposed(_list_layers(connection)):
                vars(connection)[IS_EXPOSED] = True
                if transaction := transaction_of(connection):
                    transaction.last_use = sys.maxsize
                    _holds.adopt(transaction)
                    found.append(transaction)
    if len(found) == 1:
        found[0].join()


def _is_aborted(connection: Connection) -> bool:
    """Whether PostgreSQL will answer the `COMMIT` with a rollback."""
    if connection.invalidated or connection.dialect.name != "postgresql":
        return False
    if (answer := is_aborted(connection.connection.driver_connection)) is not None:
        return answer
    # asyncpg doesn't report the state. A failed transaction refuses every statement.
    try:
        with closing(connection.connection.cursor()) as cursor:
            cursor.execute("SELECT 1")
    except Exception:
        return True
    return False


def _check(connection: Connection) -> None:
    if (transaction := vars(connection).get(RECORD)) is not None:
        users = transaction.find_users()
        has_failed = any(one.jobs for one in users) and _is_aborted(connection)
        for one in users:
            one.check(wait)
            one.is_aborted |= has_failed
    before_commit(connection)


def _prepare(method: Any, root: TwoPhaseTransaction) -> None:
    _call_driver(root.connection, _check, root.connection)
    _call_driver(root.connection, method, root)


def _commit(method: Any, root: RootTransaction) -> None:
    connection = root.connection
    try:
        try:
            if not getattr(root, "_is_prepared", False):
                _call_driver(connection, _check, connection)
        except BaseException:
            # After a failed commit, SQLAlchemy assumes that the database has ended the transaction.
            _call_driver(connection, root._connection_rollback_impl)
            raise
        _call_driver(connection, method, root)
    except BaseException:
        _end_rolled_back(connection)
        raise
    transaction, vars(connection)[RECORD] = vars(connection).get(RECORD), None
    for one in () if transaction is None else transaction.find_users():
        one.note_commit(root)


def _close(method: Any, root: RootTransaction, try_deactivate: bool = False) -> None:
    is_current = root.connection._transaction is root
    try:
        _call_driver(root.connection, method, root, try_deactivate)
    finally:
        if is_current:
            _end_rolled_back(root.connection)


def _end_rolled_back(connection: Connection) -> None:
    transaction, vars(connection)[RECORD] = vars(connection).get(RECORD), None
    if transaction is not None:
        transaction.end(wait, has_committed=False)


install(
    (RootTransaction, "_close_impl", _close),
    (RootTransaction, "_connection_commit_impl", _commit),
    (TwoPhaseTransaction, "_connection_commit_impl", _commit),
    (TwoPhaseTransaction, "prepare", _prepare),
    (RootTransaction, "__init__", _begin),
    (Connection, "__init__", note_creator),
    (Connection, "_exec_single_context", _execute),
    (Connection, "_exec_insertmany_context", _execute),
    (Connection, "info", call_unexposed),
    (Connection, "execution_options", call_unexposed),
    (Connection, "get_isolation_level", call_unexposed),
    (Connection, "connection", _get_driver_connection),
)
_holds.follows_children = _kept.is_enabled = True
_adopt_exposed()
