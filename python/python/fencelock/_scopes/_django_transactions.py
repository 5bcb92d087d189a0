"""Ties leases to the transactions of Django. Importing this module installs the hooks.

A lease outlives its decorated call while the call's statements are in an open transaction, or
with `until_commit=True` until that transaction ends. Django has no signals for transactions or
savepoints, so this module wraps methods of its connections.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"
# ruff: noqa: ANN401

from __future__ import annotations

import functools
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import TYPE_CHECKING, Any, TypeVar

import django
from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorDebugWrapper, CursorWrapper

from fencelock._scopes._commits import (
    before_commit,
    confirm,
    confirm_all,
    is_in_pinned_call,
    note_transaction,
)
from fencelock._scopes._holds import Hold, Loan, leave_transaction
from fencelock._scopes._stalled_waits import SHORT_TIMEOUT, StallWatch
from fencelock._scopes._tracking import CallerId, deadlock_error
from fencelock.errors import FencelockError, LockLostError, LossReason
from fencelock.lease import Lease

if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock._process._greenlets import LongWait
    from fencelock.lock import Lock

TakenT = TypeVar("TakenT", bound=Lease | None)


class _Journal:
    """The holds that one connection's transaction keeps."""

    def __init__(self) -> None:
        self.running: list[Hold] = []
        # `holds` is in the order of first statements, so a savepoint only has to store its length.
        self.holds: dict[Hold, None] = {}
        self.savepoints: dict[str, int] = {}
        # The holds with `until_commit=True`, which no savepoint frees.
        self.pinned: dict[Hold, None] = {}
        # Whether a call with `until_commit=True` is acquiring its lock.
        self.is_pinning = False
        self.by_name: dict[str, list[Hold]] = {}

    def add(self, hold: Hold, table: dict[Hold, None]) -> None:
        """Adds a hold to `holds` or `pinned`, unless it is there."""
        if hold not in table:
            name = hold.lease.name
            others = [one for one in self.find(name) if one is not hold and one.lease.is_held()]
            self.by_name[name] = [*others, hold]
            table[hold] = None
            hold.open_count += 1

    def note_work(self, connection: Any) -> None:
        """Adds the holds of all running calls."""
        for hold in self.running:
            if hold not in self.holds and _will_commit(connection):
                self.add(hold, self.holds)

    def find(self, name: str) -> list[Hold]:
        """Returns the holds of the locks with this name, on any server."""
        named = self.by_name.get(name, ())
        return [hold for hold in named if hold in self.holds or hold in self.pinned]

    def truncate(self, length: int) -> None:
        """Drops the newest of `holds`, and releases those that nothing else needs."""
        if len(self.holds) > length:
            leave_transaction([self.holds.popitem()[0] for _ in range(len(self.holds) - length)])
        if not length:
            self.savepoints = {}
            if not self.pinned:
                self.by_name = {}

    def clear(self) -> None:
        """Drops all holds, at the end of the transaction."""
        if self.pinned:
            holds = [*self.pinned, *self.holds]
            self.pinned.clear()
            self.holds.clear()
            leave_transaction(holds)
        self.truncate(0)


def _journal(connection: Any) -> _Journal:
    journal: _Journal | None = vars(connection).get("_fencelock_journal")
    if journal is None:
        journal = connection._fencelock_journal = _Journal()
    return journal


def _will_commit(connection: Any) -> bool:
    """Whether a connection is in an `atomic` block that commits. That of a `TestCase` does not."""
    return bool(
        connection.in_atomic_block
        and connection.commit_on_exit
        and not connection.closed_in_transaction
        and not any(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)
    )


def _commits_manually(connection: Any) -> bool:
    if connection.in_atomic_block:
        return not connection.commit_on_exit
    if connection.connection is None:
        return not connection.settings_dict["AUTOCOMMIT"]
    return not connection.autocommit


def find_obstacle() -> str | None:
    """Returns where the caller is, if these hooks can't keep a lock until its commit there."""
    if django.VERSION < (4, 1):
        return "with a Django before 4.1"
    if not settings.configured:
        return "without Django's settings"
    for connection in connections.all(initialized_only=True):
        if _commits_manually(connection):
            return f"while the database {connection.alias!r} has autocommit off"
    return None


def _has_unevaluated_query(result: Any) -> bool:
    """Whether `result` is a `QuerySet` that has yet to run, or a tuple, list or dict with one."""
    if (query := sys.modules.get("django.db.models.query")) is None:
        return False
    # `isinstance` would evaluate a lazy object, such as `request.user`.
    if issubclass(type(result), dict):
        result = list(dict.values(result))
    items = result if issubclass(type(result), tuple | list) else [result]
    kinds = query.QuerySet, query.RawQuerySet
    return any(issubclass(type(item), kinds) and item._result_cache is None for item in items)


class Transaction:
    """The open `atomic` blocks of a thread, on one or more databases."""

    def __init__(self, open_connections: list[Any]) -> None:
        self._connections = open_connections
        self._journals = [_journal(connection) for connection in open_connections]

    @classmethod
    def of_caller(cls) -> Transaction | None:
        """Returns the calling thread's transaction; None if it has none."""
        if django.VERSION < (4, 1) or not settings.configured:
            return None
        found = list(filter(_will_commit, connections.all(initialized_only=True)))
        return cls(found) if found else None

    def _find(self, lock: LockBase[Any]) -> list[Hold]:
        named = (hold for journal in self._journals for hold in journal.find(lock.name))
        return [hold for hold in named if hold.lease._lock._key == lock._key]

    def has_lock(self, name: str) -> bool:
        """Whether the transaction, or a running call in it, holds a lock with this name."""
        holds = (hold for one in self._journals for hold in one.running + one.find(name))
        return any(hold.lease.name == name and hold.lease.is_held() for hold in holds)

    def has_pinned(self, lease: Lease) -> bool:
        """Whether each open database keeps `lease` until its transaction ends."""
        holds = [hold for hold in self._find(lease._lock) if hold.lease is lease]
        return all(any(hold in one.pinned for hold in holds) for one in self._journals)

    def take(
        self, lock: Lock, acquire: Callable[[Lock], TakenT], until_commit: bool | None
    ) -> Lease | TakenT:
        """Returns a decorated call's lease: one that an earlier call has left, or a new one."""
        if until_commit is False:
            return acquire(lock)
        for hold in self._find(lock):
            if hold.can_serve(lock):
                if hold.is_kept():
                    hold.restart_limits(lock)
                hold.check()
                if hold.lease.is_held():
                    return hold.lease
        try:
            self._journals[0].is_pinning = bool(until_commit)
            return acquire(lock)
        finally:
            self._journals[0].is_pinning = False

    def can_lend(self, lock: Lock) -> bool:
        """Whether `lend` would return a lease."""
        return any(hold.can_lend(lock) for hold in self._find(lock))

    def lend(self, lock: Lock, caller_id: CallerId | None) -> Lease | None:
        """Shares a kept lease with a plain acquire; None if there is none that fits."""
        hold = next((hold for hold in self._find(lock) if hold.can_lend(lock)), None)
        return None if hold is None else Loan(hold, lock, caller_id)

    def make_way(self, lock: LockBase[Any], *, waits: bool, has_timeout: bool) -> None:
        """Frees `lock` for an acquire that can't share it, if only this transaction keeps it.

        Raises:
            WouldDeadlockError: The acquire would wait for a lease with `until_commit=True`.
        """
        for hold in filter(Hold.is_kept, self._find(lock)):
            if not hold.is_pinned:
                hold.release_early()
            elif waits:
                raise deadlock_error(
                    "this transaction keeps it by until_commit=True, and would wait for itself, as "
                    "this acquire can't share the lease; take it by client.lock or client.locked "
                    "each time, first without shared or slots",
                    lock._key,
                    has_timeout=has_timeout,
                )

    def watch_wait(
        self, lock: Lock, limit: float | None, awaited: Callable[[], int | None]
    ) -> LongWait | None:
        """Returns when and how to check a wait for a deadlock; None if its timeout suffices."""
        journals = self._journals
        has_pinned = is_in_pinned_call() or any(journal.pinned for journal in journals)
        has_holds = has_pinned or any(journal.holds for journal in journals)
        if limit is not None and (limit <= SHORT_TIMEOUT or not has_holds):
            return None
        watch = StallWatch(
            lock,
            limit,
            awaited,
            lambda: list({hold: None for journal in journals for hold in journal.holds}),
            fails_on_stall=has_pinned or (limit is None and journals[0].is_pinning),
        )
        return watch.interval, watch.check

    def note_result(self, result: object) -> None:
        """Counts a returned `QuerySet` that has yet to run as work of the running calls."""
        if _has_unevaluated_query(result):
            # A router may send the query, and the writes of its objects, to any database.
            for connection in self._connections:
                _journal(connection).note_work(connection)

    @contextmanager
    def watch(self, lease: Lease) -> Iterator[Hold]:
        """Makes each transaction in which the block works check `lease` at its commit."""
        hold = next((one for one in self._find(lease._lock) if one.lease is lease), Hold(lease))
        with ExitStack() as stack:
            for connection, journal in zip(self._connections, self._journals, strict=True):
                # `execute_wrapper` would remove the last wrapper, which the block may have added.
                connection.execute_wrappers.insert(0, _execute)
                stack.callback(connection.execute_wrappers.remove, _execute)
                journal.running.append(hold)
                stack.callback(journal.running.remove, hold)
            hold.call_count, hold.has_outlasted_calls = hold.call_count + 1, False
            try:
                hold.update_scope()
                yield hold
            finally:
                hold.call_count -= 1
                hold.update_scope()

    @contextmanager
    def scope(self, lease: Lease, until_commit: bool | None) -> Iterator[Lease]:
        """Like `with lease`, but the release waits for transactions, as `until_commit` says."""
        if until_commit is False:
            with lease, self.watch(lease):
                yield lease
            return
        with ExitStack() as release, self.watch(lease) as hold:
            release.push(lease if hold.is_shareable else lease.__enter__())
            if until_commit:
                hold.is_pinned = True
                for journal in self._journals:
                    journal.add(hold, journal.pinned)
            try:
                yield lease
            finally:
                hold.is_shareable = True
                hold.has_outlasted_calls = hold.call_count == 1 and lease.is_held()
                if hold.open_count or hold.call_count > 1 or hold.borrowers:
                    release.pop_all()
        # A release would show a loss, but comes after the commit.
        confirm(lease)
        hold.check()


def _execute(execute: Callable[..., Any], sql: str, params: Any, many: bool, context: Any) -> Any:
    _journal(context["connection"]).note_work(context["connection"])
    return execute(sql, params, many, context)


def _wrap(name: str, hook: Callable[..., Any], owner: type = BaseDatabaseWrapper) -> None:
    """Replaces a method of all connections or cursors by `hook`, which gets the original first."""
    method = getattr(owner, name)
    wrapper = functools.wraps(method)(lambda *args, **kwargs: hook(method, *args, **kwargs))
    setattr(owner, name, wrapper)


def _cursor(method: Any, connection: Any, *args: Any, **kwargs: Any) -> Any:
    # A new cursor counts as work, as it leads to the driver's, which `execute_wrapper` misses.
    _journal(connection).note_work(connection)
    return method(connection, *args, **kwargs)


def _driver_call(method: Any, cursor: Any, *args: Any, **kwargs: Any) -> Any:
    # `callproc` and the driver's own methods, such as `copy`, bypass `execute_wrapper`.
    if (connection := vars(cursor).get("db")) is not None:
        _journal(connection).note_work(connection)
    return method(cursor, *args, **kwargs)


def _set_autocommit(method: Any, connection: Any, *args: Any, **kwargs: Any) -> None:
    method(connection, *args, **kwargs)
    note_transaction(connection, is_open=not connection.autocommit)


def _savepoint(method: Any, connection: Any, *args: Any, **kwargs: Any) -> Any:
    """Creates or releases a savepoint. The statement for that does not count as work."""
    journal = _journal(connection)
    length = len(journal.holds)
    if (sid := method(connection, *args, **kwargs)) is not None:
        journal.savepoints[sid] = length
    journal.truncate(length)
    return sid


def _savepoint_rollback(method: Any, connection: Any, sid: str) -> None:
    method(connection, sid)
    if connection.features.uses_savepoints:
        _journal(connection).truncate(_journal(connection).savepoints.get(sid, 0))


def _commit(method: Any, connection: Any) -> None:
    connection.validate_no_atomic_block()
    journal = _journal(connection)
    try:
        for hold in journal.pinned:
            # A limit must not end during the COMMIT, which could no longer be rolled back.
            with suppress(FencelockError):
                hold.restart_limits(hold.lease._lock)
        confirm_all(hold.lease for hold in journal.pinned)
        for hold in journal.pinned | journal.holds:
            hold.check()
            reason = hold.lease.lost_reason()
            if reason in (LossReason.MAX_HOLD, LossReason.EXPIRED):
                hold.warn("by its max_hold or ttl", "raise that limit, or commit sooner")
            elif reason is LossReason.CLOSED:
                hold.warn("as its client was closed", "close the client after the commit")
        before_commit(connection)
    except LockLostError:
        # `atomic` rolls back only after a `DatabaseError`.
        connection.rollback()
        raise
    _end(method, connection)


def _end(method: Any, connection: Any) -> None:
    try:
        method(connection)
    finally:
        if not _will_commit(connection):
            note_transaction(connection, is_open=False)
            _journal(connection).clear()


_wrap("cursor", _cursor)
_wrap("callproc", _driver_call, CursorWrapper)
_wrap("__getattr__", _driver_call, CursorWrapper)
_wrap("debug_sql", _driver_call, CursorDebugWrapper)
_wrap("set_autocommit", _set_autocommit)
_wrap("savepoint", _savepoint)
_wrap("savepoint_commit", _savepoint)
_wrap("savepoint_rollback", _savepoint_rollback)
_wrap("commit", _commit)
_wrap("rollback", _end)
_wrap("close", _end)
