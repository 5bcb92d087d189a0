"""Ties leases to the transactions of Django. Importing this module installs the hooks.

A lease outlives its decorated call while the call's statements are in an open transaction. Django
has no signals for transactions or savepoints, so this module wraps methods of its connections.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"
# ruff: noqa: ANN401

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final

import django
from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.utils import CursorDebugWrapper, CursorWrapper

from fencelock._process._events import log_extra, logger
from fencelock._scopes._commits import before_commit, check_not_lost, note_transaction
from fencelock.errors import FencelockError, LockLostError, LossReason, UnsupportedError
from fencelock.lease import Lease, exit_scope

if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock.lock import Lock

_DEADLOCK_TIMEOUT: Final = 1.0
"""After a wait of this many seconds, a transaction may be in a deadlock, as PostgreSQL assumes."""


@dataclass(slots=True, eq=False)
class _Hold:
    """A lease, with the numbers of running calls and of open transactions that need it."""

    lease: Lease
    call_count: int = 0
    open_count: int = 0
    is_shareable: bool = False
    """Whether the first call has ended, so that further calls may use the lease."""
    has_outlasted_calls: bool = False
    """Whether no call is running, and the lease was still held when the last one ended."""
    loss: LockLostError | None = None
    """The loss that a release has found, which the lease itself does not record."""

    def check(self) -> None:
        """Raises `LockLostError` after a loss, but not for a planned end after the calls."""
        try:
            if self.loss is not None:
                raise self.loss
            check_not_lost(self.lease)
        except LockLostError as loss:
            is_ttl = loss.reason is LossReason.EXPIRED and not self.lease._lock.renew
            is_planned = is_ttl or loss.reason in (LossReason.MAX_HOLD, LossReason.CLOSED)
            if not (is_planned and self.has_outlasted_calls):
                raise

    def restart_limits(self) -> None:
        """Gives another call the full `max_hold` or TTL, without letting a waiter in."""
        lock = self.lease._lock
        with suppress(LockLostError, UnsupportedError):
            if not lock.renew:
                self.lease.renew()
            # PostgreSQL refuses an adoption if the transaction has called `fencelock.check`.
            if lock.max_hold is not None and not lock._client.server.startswith("postgres"):
                adopted = lock._native.adopting(self.lease.detach()).acquire(0, None)
                self.lease = lock._wrap_lease(adopted, None).__enter__()

    def release(self, *, is_early: bool = False) -> None:
        """Releases the lease, unless a call needs it. A loss is left for `check` to raise."""
        if self.call_count:
            return
        if is_early and self.lease.is_held():
            self.warn("to avoid a deadlock", "take the locks around the transaction")
        try:
            exit_scope(self.lease.release, None)
        except LockLostError as loss:
            self.loss = loss

    def warn(self, why: str, advice: str) -> None:
        """Logs that the lock has not lasted until the commit."""
        text = "lock %r is released before its transaction commits, %s, so the next holder may "
        extra = log_extra(self.lease.name, fence=self.lease.fence)
        logger.warning(text + "miss its writes; %s", self.lease.name, why, advice, extra=extra)


class _Journal:
    """The holds that have worked in one connection's transaction."""

    def __init__(self) -> None:
        self.running: list[_Hold] = []
        # `holds` is in the order of first statements, so a savepoint only has to store its length.
        self.holds: dict[_Hold, None] = {}
        self.savepoints: dict[str, int] = {}
        self.by_name: dict[str, list[_Hold]] = {}

    def note_work(self, connection: Any) -> None:
        """Adds the holds of all running calls."""
        for hold in self.running:
            if hold not in self.holds and _will_commit(connection):
                name = hold.lease.name
                self.by_name[name] = [one for one in self.find(name) if one.lease.is_held()]
                self.by_name[name].append(hold)
                self.holds[hold] = None
                hold.open_count += 1

    def find(self, name: str) -> list[_Hold]:
        """Returns the holds of the locks with this name, on any server."""
        return [hold for hold in self.by_name.get(name, ()) if hold in self.holds]

    def truncate(self, length: int) -> None:
        """Drops the newest holds, and releases those that no other transaction needs."""
        while len(self.holds) > length:
            hold, _ = self.holds.popitem()
            hold.open_count -= 1
            if not hold.open_count:
                hold.release()
        if not length:
            self.savepoints, self.by_name = {}, {}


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

    def _find(self, lock: LockBase[Any]) -> list[_Hold]:
        named = (hold for journal in self._journals for hold in journal.find(lock.name))
        return [hold for hold in named if hold.lease._lock._key == lock._key]

    def has_lock(self, name: str) -> bool:
        """Whether the transaction, or a running call in it, holds a lock with this name."""
        holds = (hold for one in self._journals for hold in one.running + one.find(name))
        return any(hold.lease.name == name and hold.lease.is_held() for hold in holds)

    def reuse_lease(self, lock: Lock) -> Lease | None:
        """Returns the lease that an earlier call in this transaction has left for `lock`."""
        for hold in self._find(lock):
            held = hold.lease._lock
            is_same_kind = (held.shared, held.slots) == (lock.shared, lock.slots)
            if hold.is_shareable and (is_same_kind or not held._allows_many_holders()):
                if not hold.call_count and hold.lease.is_held():
                    hold.restart_limits()
                hold.check()
                if hold.lease.is_held():
                    return hold.lease
        return None

    def make_way(self, lock: LockBase[Any]) -> None:
        """Frees `lock` for an acquire, if only this transaction keeps it."""
        for hold in self._find(lock):
            hold.release(is_early=True)

    def deadlock_check(
        self, name: str, limit: float | None
    ) -> tuple[float, Callable[[], None]] | None:
        """Returns when and how to break a deadlock of a wait; None if its timeout comes first."""
        if limit is not None and limit <= _DEADLOCK_TIMEOUT:
            return None
        return _DEADLOCK_TIMEOUT, functools.partial(self._break_deadlock, name)

    def _break_deadlock(self, name: str) -> None:
        text = (
            "lock %r: a wait inside a transaction has lasted %g s, and may be a deadlock; take "
            "locks and rows in the same order everywhere, and give the lock a timeout"
        )
        logger.warning(text, name, _DEADLOCK_TIMEOUT, extra=log_extra(name))
        for hold in [hold for journal in self._journals for hold in journal.holds]:
            hold.release(is_early=True)

    @contextmanager
    def watch(self, lease: Lease) -> Iterator[_Hold]:
        """Makes each transaction in which the block works check `lease` at its commit."""
        hold = next((one for one in self._find(lease._lock) if one.lease is lease), _Hold(lease))
        with ExitStack() as stack:
            for connection, journal in zip(self._connections, self._journals, strict=True):
                # `execute_wrapper` would remove the last wrapper, which the block may have added.
                connection.execute_wrappers.insert(0, _execute)
                stack.callback(connection.execute_wrappers.remove, _execute)
                journal.running.append(hold)
                stack.callback(journal.running.remove, hold)
            hold.call_count, hold.has_outlasted_calls = hold.call_count + 1, False
            try:
                yield hold
            finally:
                hold.call_count -= 1

    @contextmanager
    def keep(self, lease: Lease) -> Iterator[Lease]:
        """Like `with lease`, but the release waits for the transactions that the block works in."""
        with ExitStack() as release, self.watch(lease) as hold:
            release.push(lease if hold.is_shareable else lease.__enter__())
            try:
                yield lease
            finally:
                hold.is_shareable = True
                hold.has_outlasted_calls = hold.call_count == 1 and lease.is_held()
                if hold.open_count or hold.call_count > 1:
                    release.pop_all()
        # A release would show a loss that only the server knows of, but comes after the commit.
        if lease.is_held() and lease._lock.renew:
            with suppress(FencelockError):
                lease.renew()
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
    try:
        for hold in _journal(connection).holds:
            hold.check()
            if hold.lease.lost_reason() in (LossReason.MAX_HOLD, LossReason.EXPIRED):
                hold.warn("by its max_hold or ttl", "raise that limit, or commit sooner")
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
            _journal(connection).truncate(0)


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
