"""Ties leases to the transactions of Django. Importing this module installs the hooks.

A commit checks its leases, and a lock that a decorator takes inside `transaction.atomic` is held
until the transaction ends. Django has no signal before a commit or after a rollback, so this module
wraps three methods of its connections.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"

from __future__ import annotations

import functools
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary

import django
from django.conf import settings
from django.db import connections
from django.db.backends.base.base import BaseDatabaseWrapper

from fencelock._process import _events
from fencelock._scopes._commits import acquire_hooks, before_commit, check_not_lost
from fencelock.errors import FencelockError, LockLostError, LossReason

if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock.lease import Lease
    from fencelock.lock import Lock

_DEADLOCK_TIMEOUT: Final = 1.0
"""After a wait of this many seconds, a transaction may be in a deadlock, as PostgreSQL assumes."""


@dataclass(slots=True, eq=False)
class _KeptLease:
    """A lease that a commit checks, and the number of open transactions that still need it."""

    lease: Lease
    open_count: int
    call_count: int = 0
    """How many running calls use the lease. A wait for another lock counts as one, too."""
    has_outlasted_calls: bool = False
    """Whether the lease was still held when the last call ended."""
    loss: LockLostError | None = None
    """The loss that an early release has found."""

    def check(self) -> None:
        """Raises `LockLostError` after a loss. Closing the client after the calls is a release."""
        if self.loss is not None:
            raise self.loss
        if not (self.has_outlasted_calls and self.lease.lost_reason() is LossReason.CLOSED):
            check_not_lost(self.lease)

    def release_early(self) -> None:
        """Releases the lease before the transaction ends."""
        _events.logger.warning(
            "lock %r is released before its transaction commits, to avoid a deadlock, so the next "
            "holder may miss its writes; take the locks around the transaction",
            self.lease.name,
            extra=_events.log_extra(self.lease.name, fence=self.lease.fence),
        )
        try:
            self.lease.release()
        except LockLostError as loss:
            self.loss = loss
        except FencelockError:
            # The engine retries an unconfirmed release.
            pass


_kept: WeakKeyDictionary[object, list[_KeptLease]] = WeakKeyDictionary()
"""The leases that wait for the end of each connection's transaction."""


def _will_commit(connection: Any) -> bool:  # noqa: ANN401
    """Whether a connection is in an `atomic` block that commits. That of a `TestCase` does not."""
    return bool(
        connection.in_atomic_block
        and connection.commit_on_exit
        and not connection.closed_in_transaction
        and not any(getattr(block, "_from_testcase", False) for block in connection.atomic_blocks)
    )


class Transaction:
    """The open `atomic` blocks of a thread, on one or more databases."""

    def __init__(self, open_connections: list[object]) -> None:
        self._connections = open_connections

    @classmethod
    def of_caller(cls) -> Transaction | None:
        """Returns the calling thread's transaction; None if it has none."""
        if django.VERSION < (4, 1) or not settings.configured:
            return None
        found = list(filter(_will_commit, connections.all(initialized_only=True)))
        return cls(found) if found else None

    def _kept_leases(self) -> list[_KeptLease]:
        """Returns the leases of all connections, each once."""
        return list(dict.fromkeys(kept for one in self._connections for kept in _kept.get(one, ())))

    def find_lease(self, lock: Lock) -> Lease | None:
        """Returns the lease that an earlier call in this transaction has left for `lock`."""
        for kept in self._kept_leases():
            held = kept.lease._lock
            is_same_kind = (held.shared, held.slots) == (lock.shared, lock.slots)
            if held._key == lock._key and (is_same_kind or not held._allows_many_holders()):
                kept.check()
                if kept.lease.is_held():
                    return kept.lease
        return None

    def watch(self, lease: Lease) -> None:
        """Lets the commit fail if `lease` is lost before its holder releases it."""
        kept = _KeptLease(lease, len(self._connections), call_count=1)
        for connection in self._connections:
            _kept.setdefault(connection, []).append(kept)

    def unused_leases(self) -> list[_KeptLease]:
        """Returns the held leases whose calls have all ended."""
        return [one for one in self._kept_leases() if not one.call_count and one.lease.is_held()]

    @contextmanager
    def wait(self) -> Iterator[None]:
        """Releases the unused leases if the block, which waits for another lock, lasts long."""
        unused = self.unused_leases()

        def release() -> None:
            for kept in unused:
                kept.release_early()

        # With a timer, the acquire keeps its place in the queue and its own timeout.
        timer = threading.Timer(_DEADLOCK_TIMEOUT, release)
        timer.start()
        for kept in unused:
            kept.call_count += 1
        try:
            yield
        finally:
            timer.cancel()
            timer.join()
            for kept in unused:
                kept.call_count -= 1

    @contextmanager
    def hold(self, lock: Lock) -> Iterator[Lease]:
        """Like `with lock`, but the release waits for the end of the transaction."""
        with self.keep(self.find_lease(lock) or lock.acquire(lock._enter_timeout)) as lease:
            yield lease

    @contextmanager
    def keep(self, lease: Lease) -> Iterator[Lease]:
        """Like `with lease`, but the release waits for the end of the transaction."""
        kept = next((kept for kept in self._kept_leases() if kept.lease is lease), None)
        if kept is None:
            kept = _KeptLease(lease.__enter__(), 0)
        acquire_hooks[:] = [_make_way]
        kept.call_count += 1
        kept.has_outlasted_calls = False
        try:
            yield lease
        finally:
            kept.call_count -= 1
            kept.has_outlasted_calls = not kept.call_count and lease.is_held()
            for connection in filter(_will_commit, self._connections):
                if kept not in (leases := _kept.setdefault(connection, [])):
                    leases.append(kept)
                    kept.open_count += 1
            if not kept.open_count:
                _release(lease)
        # A release would show a loss that only the server knows of, but comes after the commit.
        if lease.is_held() and lease._lock.renew:
            with suppress(FencelockError):
                lease.renew()
        check_not_lost(lease)


def _make_way(lock: LockBase[Any]) -> bool:
    """Frees `lock` if only the caller's transaction keeps it. Returns whether it keeps others."""
    transaction = Transaction.of_caller() if _kept else None
    if transaction is None:
        return False
    for kept in transaction.unused_leases():
        if kept.lease._lock._key == lock._key:
            kept.release_early()
    return bool(transaction.unused_leases())


def _release(lease: Lease) -> None:
    # The transaction has ended, so a loss changes nothing any more. It is already logged.
    with suppress(LockLostError):
        lease.__exit__(None, None, None)


def _release_kept(connection: object) -> None:
    for kept in _kept.pop(connection, ()):
        kept.open_count -= 1
        if not kept.open_count:
            _release(kept.lease)


def _checking(commit: Callable[[Any], None]) -> Callable[[Any], None]:
    @functools.wraps(commit)
    def checked(connection: Any) -> None:  # noqa: ANN401
        connection.validate_no_atomic_block()
        try:
            for kept in _kept.get(connection, ()):
                kept.check()
            before_commit()
        except LockLostError:
            # `atomic` rolls back only after a `DatabaseError`.
            connection.rollback()
            raise
        commit(connection)

    return checked


def _releasing(end: Callable[[Any], None]) -> Callable[[Any], None]:
    @functools.wraps(end)
    def ended(connection: Any) -> None:  # noqa: ANN401
        try:
            end(connection)
        finally:
            if connection in _kept and not _will_commit(connection):
                _release_kept(connection)

    return ended


BaseDatabaseWrapper.commit = _releasing(_checking(BaseDatabaseWrapper.commit))
BaseDatabaseWrapper.rollback = _releasing(BaseDatabaseWrapper.rollback)
BaseDatabaseWrapper.close = _releasing(BaseDatabaseWrapper.close)
