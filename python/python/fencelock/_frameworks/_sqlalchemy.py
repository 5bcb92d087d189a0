"""Reports the transactions of SQLAlchemy's connections. Importing this module installs the hooks.

A transaction *counts* if it keeps the leases that are released inside it held until it ends. Even a
read begins a transaction, so one counts only after a write. It *lends* a kept lease to a later
acquire of the same lock. The lease's *owners* are the transactions that have worked under it.

A caller (a thread or task) is inside the transactions that it has used, or that the tasks and
threads it started have used under its lock. `_callers` adds those that other threads have used on
its behalf. `_sqlalchemy_orm` reports the transactions of sessions.
"""

# ruff: noqa: ANN401

import functools
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any, Final
from weakref import WeakKeyDictionary, ref

from sqlalchemy import event
from sqlalchemy.engine import Connection, Engine, RootTransaction
from sqlalchemy.util import await_only

from fencelock._frameworks._statements import has_failed, is_write
from fencelock._process import _greenlets
from fencelock._scopes._commits import before_commit, note_transaction
from fencelock._transactions import _callers, _holds
from fencelock._transactions._callers import used_in_context
from fencelock._transactions._kept import PendingJob, Transaction, Wait, finders
from fencelock.errors import WouldDeadlockError

TEST_OPTION: Final = "fencelock_test_transaction"
"""The execution option of a connection whose transaction surrounds a test, and so never counts."""

CREATOR: Final = "_fencelock_creator"
"""The attribute of a connection or session that has the `Caller` who created it."""

by_root: WeakKeyDictionary[object, AlchemyTransaction] = WeakKeyDictionary()
"""Our record of each outermost transaction of a connection or session, which is dropped with it.

A connection that a session has opened shares the session's record.
"""


class AlchemyTransaction(Transaction):
    """The outermost transaction of a connection. A subclass stands for that of a session.

    Attributes:
        has_write: Whether the transaction has written, and so keeps the leases released inside it.
        sessions: The transactions of the sessions that have joined this connection's transaction.
        joined: The transactions of the program's own connections that this session has joined,
            which may outlast it.
        foreign_lock: The name of a lock under which this transaction has made a change, while
            another transaction on the same database kept that lock. The change may rest on old
            data, so this transaction must not commit.
        changers: The callers whose first use of this transaction was to change an ORM object, each
            with the thread pool's call that it ran in, if any.
    """

    def __init__(self, root: Any, owner: object) -> None:
        """`owner` is the connection or session of `root`."""
        super().__init__()
        self.creator = getattr(owner, CREATOR, None)
        if self.creator is not None:
            self.creator.created[self] = None
        self._owner = ref(owner)
        self.root = ref(root)
        self.has_write = False
        self.sessions: list[AlchemyTransaction] = []
        self.joined: list[AlchemyTransaction] = []
        self.foreign_lock: str | None = None
        self.changers: set[tuple[_callers.Identity, _callers.PoolCall | None]] = set()
        self._read_beside: set[_holds.Owners] = set()
        self._jobs: list[tuple[PendingJob, list[object]]] = []

    def find_owner(self) -> object:
        return self._owner()

    def find_counting(self) -> Iterator[Transaction]:
        if self.has_write:
            yield self

    def join(self) -> list[Transaction]:
        counting = list(self.find_counting())
        if counting:
            note_use(self)
        return counting

    def find_engines(self) -> list[Engine]:
        """Returns the engines that the transaction uses, or will use for its pending changes."""
        root = self.root()
        return [] if root is None else [root.connection.engine]

    def is_rival(self, owners: _holds.Owners, engines: list[Engine] | None = None) -> bool:
        """Whether this transaction may miss the writes of `owners`, which keep a lease.

        Such a *rival* is a separate transaction on the same database as an owner that has not
        ended, or one that has read while that was so.
        """
        if owners in self._read_beside:
            return True
        others = {one for weak in owners if _is_open(one := weak())}
        if others & {self, *self.sessions, *self.joined} or others & {*self.find_counting()}:
            return False
        databases = set(map(_database_of, engines or self.find_engines()))
        return any(
            _database_of(engine) in databases
            for one in others
            if isinstance(one, AlchemyTransaction)
            for engine in one.find_engines()
        )

    def note_read_beside(self, owners: _holds.Owners) -> None:
        """Records that this transaction has read while the writes of `owners` were uncommitted.

        It may have read old data, so `is_rival` stays true even after `owners` have committed.
        """
        self._read_beside.add(owners)

    def note_rival_read(self, name: str) -> None:
        """Notes that the caller has borrowed the lock `name`, and reads in another transaction.

        That read can't see this transaction's uncommitted writes. So this transaction's commit will
        fail if the caller is only presumed to work in it: if the caller is one of `changers`, or
        runs under one of `unproven_loans`.
        """
        holds = (hold for _, hold in self.unproven_loans.copy().values() if hold is not None)
        is_changer = (_callers.identify_caller(), _callers.pool_thread.call) in self.changers
        if is_changer or any(hold.is_around_caller() for hold in holds):
            self.misused_lock = name

    def note_loan(self, name: str, owners: _holds.Owners) -> None:
        if any(self.find_counting()) and self.is_rival(owners):
            self.foreign_lock = name

    def check(self, wait: Wait = _greenlets.call) -> None:
        if self.foreign_lock is not None:
            raise _foreign_lock_error(self.foreign_lock)
        # Committing counts as a use of this transaction. So a caller that has borrowed a lease from
        # it, and commits it, passes the check of `unproven_loans`.
        _holds.note_use(self)
        super().check(wait)

    def open_savepoints(self) -> Iterator[object]:
        """Yields the value by which `drop_jobs` identifies each open savepoint."""
        root = self.root()
        savepoint = None if root is None else root.connection.get_nested_transaction()
        while savepoint is not None:
            yield savepoint._savepoint
            savepoint = savepoint._previous_nested

    def add_job(self, job: PendingJob) -> None:
        self._jobs.append((job, list(self.open_savepoints())))

    def pending_jobs(self) -> list[PendingJob]:
        return [job for job, _ in self._jobs]

    def drop_jobs(self, savepoint: object) -> None:
        """Forgets the jobs that have run inside a savepoint that is rolled back."""
        self._jobs = [entry for entry in self._jobs if savepoint not in entry[1]]


def _database_of(engine: Engine) -> object:
    """Identifies an engine's database. If the URL names none, only the pool tells it apart."""
    url = engine.url
    if url.database in (None, "", ":memory:"):
        return engine.pool
    return url.get_backend_name(), url.host, url.port, url.database


def _foreign_lock_error(name: str) -> WouldDeadlockError:
    return WouldDeadlockError(
        f"lock {name!r}: another session or connection of this thread or task keeps it until its "
        "commit, and this one can't see that one's changes; commit the first session before you "
        "acquire the lock again, use one session for both, or set until_commit=False if the lock "
        "protects none of the first session's rows",
        lock=name,
    )


def _is_open(transaction: Transaction | None) -> bool:
    return transaction is not None and not transaction.has_ended


def note_use(transaction: Transaction) -> None:
    """Records that the caller is inside a transaction."""
    _holds.note_use(transaction)
    _callers.note_use(transaction)
    used, caller = used_in_context.get(), _callers.identify_caller()
    if (entry := (caller, ref(transaction))) not in used:
        used_in_context.set((*(old for old in used if _is_open(old[1]())), entry))


def note_change(transaction: AlchemyTransaction) -> None:
    """Like `note_use`, for a caller that changes an object, maybe without knowing its session."""
    caller = _callers.identify_caller()
    if (caller, ref(transaction)) in used_in_context.get():
        # This runs for each assignment to an attribute, so it skips what the first use has noted.
        _holds.note_use(transaction)
    else:
        transaction.changers.add((caller, _callers.pool_thread.call))
        note_use(transaction)


def _find_open() -> list[Transaction]:
    found: dict[Transaction, None] = {}
    for user, weak in used_in_context.get():
        if (
            (used := weak()) is not None
            and not used.has_ended
            and user == _callers.identify_caller()
        ):
            found.update(dict.fromkeys(used.find_counting()))
    return list(found)


def wait(block: Callable[[], Any], begin: Callable[..., Any]) -> Any:
    """Runs an engine operation in a hook, without blocking the loop of SQLAlchemy's asyncio."""
    greenlet = sys.modules.get("greenlet")
    if greenlet is None or type(greenlet.getcurrent()).__name__ != "_AsyncIoGreenlet":
        return _greenlets.call(block, begin)
    from fencelock.aio._port import run_operation

    return await_only(run_operation(begin))


def transaction_of(connection: Connection) -> AlchemyTransaction | None:
    """Returns the record of a connection's open transaction; None if it has none."""
    if (root := connection.get_transaction()) is None:
        return None
    if (transaction := by_root.get(root)) is None:
        transaction = by_root[root] = AlchemyTransaction(root, connection)
    return transaction


def can_count(connection: Connection) -> bool:
    """Whether a connection's writes await a real commit."""
    is_test = connection.get_execution_options().get(TEST_OPTION)
    return not is_test and not connection._is_autocommit_isolation()


@event.listens_for(Engine, "engine_connect")
def _note_creator(connection: Connection) -> None:
    setattr(connection, CREATOR, _callers.register())


@event.listens_for(Engine, "begin")
def _note_begin(connection: Connection) -> None:
    note_transaction(connection, is_open=True)


@event.listens_for(Engine, "before_cursor_execute")
def _note_statement(connection: Connection, _cursor: object, sql: str, *_details: object) -> None:
    if (transaction := transaction_of(connection)) is None:
        return
    # Under a lease borrowed from another transaction, refuse a write before it is sent: it could
    # wait forever for a row that the other transaction has locked.
    for name, owners in _holds.find_loans():
        if transaction.is_rival(owners, [connection.engine]):
            if is_write(sql):
                raise _foreign_lock_error(name)
            transaction.note_read_beside(owners)
            for weak in owners:
                if isinstance(lender := weak(), AlchemyTransaction):
                    lender.note_rival_read(name)
    for one in (transaction, *transaction.sessions):
        if one.foreign_lock is not None and is_write(sql):
            raise _foreign_lock_error(one.foreign_lock)
        note_use(one)
        if not one.has_write and is_write(sql):
            # A test's outer transaction never keeps locks, but a session that has joined it does,
            # until the session's own commit.
            is_joined = one is not transaction and not connection._is_autocommit_isolation()
            one.has_write = is_joined or can_count(connection)


@event.listens_for(Engine, "rollback_savepoint")
def _drop_jobs(connection: Connection, name: str, *_details: object) -> None:
    if (transaction := transaction_of(connection)) is not None:
        transaction.drop_jobs(name)


def _has_failed(connection: Connection) -> bool:
    """Whether PostgreSQL will answer the `COMMIT` with a rollback."""
    if connection.invalidated or connection.dialect.name != "postgresql":
        return False
    if (answer := has_failed(connection.connection.driver_connection)) is not None:
        return answer
    # asyncpg doesn't report the state. A failed transaction refuses every statement.
    try:
        with closing(connection.connection.cursor()) as cursor:
            cursor.execute("SELECT 1")
    except Exception:
        return True
    return False


@event.listens_for(Engine, "prepare_twophase")
def _check(connection: Connection, *_details: object) -> None:
    if (transaction := transaction_of(connection)) is not None:
        users = (transaction, *transaction.sessions)
        is_failed = any(one.pending_jobs() for one in users) and _has_failed(connection)
        for one in users:
            one.check(wait)
            one.has_failed |= is_failed
    before_commit(connection)


@event.listens_for(Engine, "commit")
def _check_commit(connection: Connection) -> None:
    try:
        _check(connection)
    except BaseException:
        # After a failed commit, SQLAlchemy assumes that the database has ended the transaction.
        if not connection.invalidated:
            connection.dialect.do_rollback(connection.connection)
        raise


@event.listens_for(Engine, "commit_twophase")
def _check_unprepared_commit(connection: Connection, xid: object, is_prepared: bool) -> None:
    try:
        if not is_prepared:
            _check(connection)
    except BaseException:
        if not connection.invalidated:
            connection.dialect.do_rollback_twophase(connection, xid, is_prepared)
        raise


def _report_end(name: str, *, is_commit: bool) -> None:
    """Wraps a method that ends a connection's transaction, to release its locks afterwards.

    SQLAlchemy's `commit` and `rollback` events come too early: before the database has acted.
    """
    method = getattr(RootTransaction, name)

    @functools.wraps(method)
    def end(root: RootTransaction, *args: Any, **kwargs: Any) -> None:
        has_committed = False
        try:
            method(root, *args, **kwargs)
            has_committed = is_commit
        finally:
            transaction = by_root.pop(root, None)
            # After a commit, leave a session's record open: the session may have further
            # connections to commit, and `_sqlalchemy_orm` reports its end.
            if transaction is not None and (transaction.root() is root or not has_committed):
                transaction.end(wait, has_committed=has_committed)

    setattr(RootTransaction, name, end)


_report_end("_do_commit", is_commit=True)
_report_end("_close_impl", is_commit=False)
finders.append(_find_open)
_holds.is_enabled = True
