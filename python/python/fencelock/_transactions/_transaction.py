"""The record of one database transaction: the leases, jobs and closes that wait for its end.

Each hook in `_frameworks` has a subclass. It reports the transaction's statements, calls `check`
before a commit, and calls `end` after a commit or rollback.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from weakref import ref

from fencelock import _native
from fencelock._process import _events, _greenlets
from fencelock._scopes._held_sets import HeldSet
from fencelock._transactions import _abandoned, _callers, _holds
from fencelock.errors import FencelockError, LockLostError, WouldDeadlockError

if TYPE_CHECKING:
    from fencelock._api._base import ClientBase, LeaseBase
    from fencelock._process._leases import LockKey

type Wait = Callable[[Callable[[], Any], Callable[..., Any]], Any]
"""Runs an engine operation to its end, given its blocking call and its `begin_` call."""

keepers: Final[dict[LockKey, _callers.Table[list[ref[Any]]]]] = {}
"""For each lock, the transactions of this process that keep it, with its heirs (see `_lenders`)."""

_SAVEPOINT: Final = re.compile(r"(?:(ROLLBACK) (?:TO )?)?(?:SAVEPOINT|(?:SAVE )?TRANSACTION) (\S+)")
"""Matches the statements that set a savepoint or roll back to it, also those of SQL Server."""

MISUSED: Final = (
    "another task or thread has shared it with this transaction without using its session, and so "
    "may have missed its changes; commit before you await or submit that work, or let it run a "
    "statement in this session under the lock"
)
RIVAL: Final = (
    "the transaction of another session or connection keeps it until its commit, and this one "
    "can't see that one's changes; commit before you acquire the lock again, use one session or "
    "connection for both, or set until_commit=False if the lock protects none of that one's rows"
)
_FREED: Final = (
    "a thread, or a driver's cursor from before the first use of fencelock, may have worked in "
    "this transaction under the lock, which is already free, so its next holder may have missed "
    "those changes; commit under the lock, give a thread's work to a ThreadPoolExecutor, get a "
    "cursor after fencelock.connect(), or set until_commit=False if the lock protects no rows"
)


@dataclass(eq=False, slots=True)
class PendingJob:
    """A finished job of `once` or `every`, to be marked as done when its transactions commit."""

    lease: _native.Lease
    commits_left: int
    is_undone: bool = False

    def note_commit(self, wait: Wait) -> None:
        """Counts a commit, and marks the job as done at the last one."""
        self.commits_left -= 1
        if self.commits_left or self.is_undone:
            return
        try:
            wait(self.lease.mark_done, self.lease.begin_mark_done)
        except FencelockError as error:
            message = "a job has committed, but may run again, as it was not marked as done: %s"
            _events.logger.warning(message, error, extra=_events.log_extra(self.lease.name))


@dataclass(eq=False)
class PostponedClose:
    """A client's close, which takes effect once each transaction around it has ended."""

    client: ClientBase
    grace: float
    ends_left: int

    def note_end(self, wait: Wait | None) -> None:
        """Counts a transaction's end. Without `wait`, the last one closes in the background."""
        self.ends_left -= 1
        if self.ends_left:
            return
        if self.grace or wait is None:
            self.client._begin_close(self.grace)
        else:
            wait(self.client._native.close, self.client._native.begin_close)


class Transaction:
    """One outermost transaction of a framework. Dropping it frees its locks.

    Attributes:
        native: The engine's part, from the first lease that is offered to the transaction.
        creator: With SQLAlchemy, the caller that has created the session or connection, unless
            that is older than the hooks.
        last_use: The `_holds.clock` of its last use by any caller.
        last_use_in_thread: With SQLAlchemy, that of its last use outside a task.
        has_write: Whether a statement may have changed rows.
        is_aborted: Whether the database will turn the commit into a rollback, without an error.
        is_committing: Whether `check` has begun. From then on, no unproven loan is made.
        unproven_loans: The leases lent to callers that have not yet used this transaction. It maps
            the id of each native lease to the name of its lock, and its hold once that has begun.
            The commit fails unless the borrower uses the transaction during that hold.
        refusal: The name of a lock, and why the transaction must not commit because of it.
    """

    native: _native.Transaction | None = None
    creator: _callers.Caller | None = None
    last_use = last_use_in_thread = 0
    has_write = has_ended = is_aborted = is_committing = _has_failed_block = False
    refusal: tuple[str, str] | None = None

    def __init__(self) -> None:
        self.weak = ref(self)
        self.generation = _native.fork_generation()
        self.closes: list[PostponedClose] = []
        self.jobs: list[PendingJob] = []
        self.jobs_before_savepoint: dict[object, int] = {}
        self.unproven_loans: dict[int, tuple[str, _holds.Hold | None]] = {}
        self._keys: set[LockKey] = set()

    def find_counting(self) -> list[Transaction]:
        """Returns the transactions that keep the leases under which this one was used.

        That is this one if it *counts*, as it can't only read. A session adds that of a connection.
        """
        return [self] if self.has_write else []

    def find_keepers(self, key: LockKey, began: float) -> list[Transaction]:
        """Returns what keeps a lock that was acquired at `began`, on behalf of this transaction."""
        return self.find_counting() if self.last_use > began else []

    def has_user(self, user: object) -> bool:
        """Whether the caller is inside this transaction, given an entry of `_callers.entered`."""
        return user == _callers.identify()

    def join(self) -> None:
        """Puts the caller inside this transaction."""
        _callers.enter(self, _callers.identify())

    def is_bound_to_caller(self) -> bool:
        """Whether the caller is inside this transaction, whatever its context is."""
        return False

    def find_owner(self) -> Any:  # noqa: ANN401
        """With SQLAlchemy, returns the session or connection."""
        return None

    def is_in_threads_session(self) -> bool:
        """Whether this is the transaction of the calling thread's `scoped_session`."""
        return False

    def note_loan(self, name: str, owners: _holds.Owners) -> None:
        """Notes that this transaction was used under a lease that `owners` have lent."""

    def note_job(self, began: float) -> None:
        """Notes the end of a job whose lock was acquired at `began`."""

    def note_use(self) -> int:
        """Notes a use, and returns its time."""
        if (now := next(_holds.clock)) > self.last_use:
            self.last_use = now
        self.note_idle()
        return now

    def note_statement(self, sql: object) -> None:
        """Notes that a statement begins. Call `note_idle` after it."""
        if self._has_failed_block and self.native is not None:
            self.native.note_busy()
        if self.jobs and isinstance(sql, str) and (found := _SAVEPOINT.fullmatch(sql)):
            if found[1]:
                self.undo_jobs(self.jobs_before_savepoint.get(found[2], 0))
            else:
                self.jobs_before_savepoint[found[2]] = len(self.jobs)

    def note_idle(self) -> None:
        """Tells the engine that the transaction was in use until now, if it asks for that."""
        if self._has_failed_block and self.native is not None:
            self.native.note_idle()

    def open_native(self) -> _native.Transaction:
        """Returns `native`, and creates it if needed."""
        if self.native is None:
            self.native = _native.Transaction()
            _abandoned.watch(self)
        return self.native

    def note_kept(self, key: LockKey, heirs: list[ref[Any]], *, has_failed: bool) -> None:
        """Notes that this transaction keeps a lock, and whether its block has failed."""
        self._keys.add(key)
        keepers.setdefault(key, _callers.Table())[self.weak] = heirs
        if has_failed:
            self._has_failed_block = True
            self.open_native().note_failure()

    def add_job(self, job: PendingJob) -> None:
        """Registers a job, which a rollback to an earlier savepoint undoes."""
        self.jobs.append(job)

    def undo_jobs(self, first: int) -> None:
        """Undoes the jobs from this index on."""
        while len(self.jobs) > first:
            self.jobs.pop().is_undone = True

    def check(self, wait: Wait = _greenlets.call) -> None:
        """Raises `LockLostError` or `WouldDeadlockError` if the transaction must not commit."""
        self.is_committing = True
        if self.unproven_loans:
            # A borrower that commits the transaction has worked in it.
            _holds.note_use(self)
        for name, hold in self.unproven_loans.copy().values():
            if hold is None or not hold.has_used(self):
                raise refusal_error(name, MISUSED)
        if self.refusal is not None:
            raise refusal_error(*self.refusal)
        if (caller := _callers.latest.get()) is not None and self.weak in caller.freed:
            raise refusal_error(caller.freed[self.weak], _FREED)
        if self.native is not None:
            wait(self.native.check, self.native.begin_check)

    def end(self, wait: Wait = _greenlets.call, *, has_committed: bool) -> None:
        """Marks the committed jobs as done, releases the locks, and runs the postponed closes."""
        if self.has_ended:
            return
        self.has_ended = True
        try:
            if not has_committed or self.is_aborted:
                self.undo_jobs(0)
            for job in self.jobs:
                job.note_commit(wait)
        finally:
            try:
                if self.native is not None:
                    self._unlist()
                    if leases := self.native.end():
                        _release(leases, wait)
            finally:
                while self.closes:
                    self.closes.pop().note_end(wait)

    def _unlist(self) -> None:
        while self._keys:
            if (table := keepers.get(key := self._keys.pop())) is not None:
                table.pop(self.weak, None)
                if not table:
                    keepers.pop(key, None)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # `is_finalizing` is bound as a default argument, as the interpreter's exit may have cleared
        # this module's globals.
        if not (self.has_ended or is_finalizing()):
            self._unlist()
            self.native = None
            for close in self.closes:
                close.note_end(None)


def refusal_error(name: str, why: str) -> WouldDeadlockError:
    """Builds the error for a statement or commit that the lock `name` does not protect."""
    return WouldDeadlockError(f"lock {name!r}: {why}", lock=name)


def _release(leases: list[LeaseBase], wait: Wait) -> None:
    """Releases the leases of an ended transaction.

    This raises no error, as the caller would take it for a failure of the commit.
    """
    held = HeldSet(leases)
    try:
        if warnings := wait(partial(held._native.release, False), held._native.begin_release):
            _events.log_now(warnings)
    except LockLostError:
        # The engine has logged the loss.
        held.keep_lost_until_notified()
    except FencelockError as error:
        extra = _events.log_extra(error.lock)
        _events.logger.debug("a transaction's release failed: %s", error, extra=extra)
