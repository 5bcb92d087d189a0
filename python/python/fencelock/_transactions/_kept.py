"""Keeps a released lease held until the caller's database transaction ends.

The rules are in the engine's `Transaction`. This module finds the transactions to apply them to.

Each hook in `_frameworks` adds a function to `finders`, and calls `Transaction.check` before a
commit and `Transaction.end` after a commit or rollback. Locks call the functions of this module,
but only if `finders` is not empty.

A transaction *counts* if it keeps the leases that are released inside it; each hook says when it
does. To *lend* a kept lease is to return it from a later acquire in the same transaction.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any
from weakref import ref

from fencelock import _native
from fencelock._process import _events, _greenlets
from fencelock._scopes._held_sets import HeldSet
from fencelock._scopes._tracking import end_scope, trio_task
from fencelock._transactions import _abandoned, _callers, _holds, _lenders, _waiters
from fencelock.errors import (
    AcquireTimeoutError,
    FencelockError,
    LockLostError,
    NotHeldError,
    WouldDeadlockError,
)

if TYPE_CHECKING:
    from fencelock._api._base import ClientBase, LeaseBase, LockBase


type Wait = Callable[[Callable[[], Any], Callable[..., Any]], Any]
"""Runs an engine operation to its end, given its blocking call and its `begin_` call."""

finders: list[Callable[[], Iterable[Transaction]]] = []
"""For each imported framework, a function that returns the transactions that the caller is in."""


class PendingJob:
    """A finished job of `once` or `every`, to be marked as done when its transactions commit."""

    __slots__ = ("commits_left", "lease")

    def __init__(self, lease: LeaseBase, commits_left: int) -> None:
        self.lease = lease._native
        self.commits_left = commits_left

    def __call__(self, wait: Wait = _greenlets.call) -> None:
        """Counts a commit, and marks the job as done at the last one."""
        self.commits_left -= 1
        if self.commits_left:
            return
        try:
            wait(self.lease.mark_done, self.lease.begin_mark_done)
        except FencelockError as error:
            _events.logger.warning(
                "a job has committed, but may run again, as it was not marked as done: %s",
                error,
                extra=_events.log_extra(self.lease.name),
            )


class _PostponedClose:
    """A client's close, which takes effect once each transaction around it has ended."""

    __slots__ = ("client", "ends_left", "grace")

    def __init__(self, client: ClientBase, grace: float, ends_left: int) -> None:
        self.client = client
        self.grace = grace
        self.ends_left = ends_left

    def note_end(self, wait: Wait | None) -> None:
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
        creator: With SQLAlchemy, the caller that has created the session or connection.
        has_failed: Whether the database will turn the commit into a rollback, without an error.
        is_committing: Whether `check` has begun. From then on, no unproven loan is made.
        unproven_loans: The leases lent to callers that have not yet used this transaction. It maps
            the id of each native lease to the name of its lock, and its hold once that has begun.
            The commit fails unless the borrower uses the transaction during that hold.
        misused_lock: The lock name of an unproven loan that was released without that use, or whose
            borrower has read the same database in another transaction. If set, the commit fails.
        last_use: With SQLAlchemy, the `_holds._clock` of its last use by any caller.
    """

    def __init__(self) -> None:
        self.native = _native.Transaction()
        self.creator: _callers.Caller | None = None
        self.closes: list[_PostponedClose] = []
        self.has_releases = False
        self.has_ended = False
        self.has_failed = False
        self.is_committing = False
        self.unproven_loans: dict[int, tuple[str, _holds.Hold | None]] = {}
        self.misused_lock: str | None = None
        self.last_use = 0

    def find_owner(self) -> object:
        """With SQLAlchemy, returns the session or connection."""
        return None

    def is_in_threads_session(self) -> bool:
        """Whether this is the transaction of the calling thread's `scoped_session`."""
        return False

    def find_counting(self) -> Iterator[Transaction]:
        """Yields the transactions that keep the leases released by a user of this one.

        With SQLAlchemy, that is this one after a write, and the one that its session has joined.
        """
        raise NotImplementedError

    def join(self) -> list[Transaction]:
        """Records the caller as a user if this transaction counts. Returns those that count."""
        raise NotImplementedError

    def note_loan(self, name: str, owners: _holds.Owners) -> None:
        """Notes that this transaction was used under a lease that `owners` have lent."""
        raise NotImplementedError

    def add_job(self, job: PendingJob) -> None:
        """Registers a job, so that a rollback of the current savepoint drops it."""
        raise NotImplementedError

    def pending_jobs(self) -> list[PendingJob]:
        """Returns the jobs that no rollback of a savepoint has dropped."""
        raise NotImplementedError

    def check(self, wait: Wait = _greenlets.call) -> None:
        """Raises `LockLostError` or `WouldDeadlockError` if the transaction must not commit."""
        self.is_committing = True
        loans = self.unproven_loans.copy().values()
        unused = (name for name, hold in loans if hold is None or not hold.has_used(self))
        if (name := next(unused, self.misused_lock)) is not None:
            raise WouldDeadlockError(
                f"lock {name!r}: another task or thread has shared it with this transaction "
                "without using its session, or has read in another one, and so may have missed its "
                "changes; commit before you await or submit that work, or let it use only this "
                "session under the lock",
                lock=name,
            )
        if self.has_releases:
            wait(self.native.check, self.native.begin_check)

    def end(self, wait: Wait = _greenlets.call, *, has_committed: bool) -> None:
        """Marks the committed jobs as done, releases the locks, and runs the postponed closes."""
        if self.has_ended:
            return
        self.has_ended = True
        try:
            for job in self.pending_jobs() if has_committed and not self.has_failed else ():
                job(wait)
        finally:
            _abandoned.forget(self)
            try:
                _release(self.native.end(), wait)
            finally:
                self._run_closes(wait)

    def _run_closes(self, wait: Wait | None) -> None:
        while self.closes:
            self.closes.pop().note_end(wait)

    def __del__(self, forget: Callable[[object], None] = _abandoned.forget) -> None:
        # `forget` is bound as a default argument, as the interpreter's exit may have cleared this
        # module's globals.
        forget(self)
        del self.native
        self._run_closes(None)


def _release(leases: list[LeaseBase], wait: Wait) -> None:
    """Releases the leases of an ended transaction.

    This raises no error, as the caller would take it for a failure of the commit.
    """
    if not leases:
        return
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


def find_open() -> list[Transaction]:
    """Returns the transactions that the caller is in."""
    return [transaction for find in finders for transaction in find()]


def _join_used(lease: LeaseBase) -> list[Transaction]:
    """Returns the counting transactions that were used under a lease, by any thread or task.

    The caller becomes a user of them, apart from those that it has only inherited.
    """
    if (hold := lease._hold) is None:
        return []
    used = [*hold.find_used(), *_callers.find_in_threads()]
    if (call := _callers.pool_thread.call) is not None and call is not hold.call:
        # This pool call did not acquire the lease, so it releases it on behalf of its submitter.
        used += call.find_submitters_transactions()
    joined = [transaction for one in used for transaction in one.join()]
    # The caller may only have inherited these, so it must not become their user.
    inherited = (each for one in hold.find_used_by_successor() for each in one.find_counting())
    return [*joined, *inherited]


def _find_lender(lease: LeaseBase) -> Transaction | None:
    """Returns the transaction that has lent a lease to a caller that had not used it."""
    hold = lease._hold
    return None if hold is None or hold.lender is None else hold.lender()


def _excuse_loan(lease: LeaseBase) -> None:
    """Lets a lease's lender commit although the borrower has not used its transaction.

    Call this only if the borrower has done no work under the lease.
    """
    if (lender := _find_lender(lease)) is not None:
        lender.unproven_loans.pop(id(lease._native), None)


def _end_hold(lease: LeaseBase) -> None:
    if (hold := lease._hold) is None:
        return
    if (lender := _find_lender(lease)) is not None and id(lease._native) in lender.unproven_loans:
        if not hold.has_used(lender):
            lender.misused_lock = lease.name
        del lender.unproven_loans[id(lease._native)]
    lease._hold = None
    hold.end()
    for transaction in (*hold.find_used(), *hold.find_used_by_successor()) if hold.owners else ():
        transaction.note_loan(lease.name, hold.owners)


def _natives(transactions: list[Transaction]) -> list[_native.Transaction]:
    return [transaction.native for transaction in transactions]


def keep(lease: LeaseBase, transactions: list[Transaction] | None = None) -> bool:
    """Runs before each release. Returns True if a transaction keeps the lease instead.

    Raises:
        NotHeldError: The lease is kept, and the program has released it before.
    """
    if not (lease._lock._options.until_commit or lease._was_kept):
        _end_hold(lease)
        return False
    used = _join_used(lease)
    _end_hold(lease)
    transactions = [*(find_open() if transactions is None else transactions), *used]
    if not (transactions or lease._was_kept):
        return False
    for transaction in transactions:
        if not transaction.has_releases:
            transaction.has_releases = True
            _abandoned.watch(transaction)
    if not _native.Transaction.keep(_natives(transactions), lease._native, lease):
        return False
    lease._was_kept = True
    if _holds.is_enabled:
        owners = [one for weak in lease._owners if (one := weak()) and not one.has_ended]
        lease._owners = frozenset(map(ref, [*owners, *used] or transactions))
        _lenders.note_kept(transactions, lease._lock._key)
    end_scope(lease)
    _waiters.offer(lease._lock._key)
    return True


def keep_members(held: HeldSet) -> HeldSet | None:
    """Like `keep`, for a set. Returns the leases to release now; None if there are none.

    Raises:
        NotHeldError: The program has released all leases before.
    """
    if not finders:
        return held
    transactions = find_open()
    rest, has_kept = [], False
    for lease in held.leases:
        # After the set's first release, a lease that is still held may be lent to other code.
        if held.was_kept and lease.is_held():
            continue
        with suppress(NotHeldError):
            if keep(lease, transactions):
                has_kept = True
            else:
                rest.append(lease)
    if len(rest) == len(held.leases):
        return held
    held.was_kept = True
    if any(lease.is_held() or lease.lost_reason() for lease in rest):
        return HeldSet(rest)
    if has_kept:
        return None
    name = held.leases[0].name
    raise NotHeldError(f"lock {name!r}: its set was released before; release once", lock=name)


def lend[LeaseT: LeaseBase](
    transactions: list[Transaction], lock: LockBase[LeaseT]
) -> LeaseT | None:
    """Returns the kept lease that takes the place of an acquire of `lock`, if there is one.

    Raises:
        WouldDeadlockError: The kept lease can't serve this request.
        LockLostError: The kept lease has ended.
    """
    if lock._others:
        # `lock` stands for a set, whose members `lending` has already tried to borrow.
        return None
    if not (transactions or _lenders.find_keepers(lock._key)):
        return None
    loan = _borrow(transactions, lock, None)
    return None if loan is None else _begin_loan(lock, *loan)


def _borrow(
    transactions: list[Transaction], lock: LockBase[Any], borrower: _lenders.Borrower | None
) -> tuple[LeaseBase, Transaction | None] | None:
    """Returns a kept lease, with its lender unless that is one of the caller's `transactions`."""
    if (kept := _native.Transaction.lend(_natives(transactions), lock._native)) is not None:
        return kept, None
    if not _holds.is_enabled:
        return None
    for lender in (borrower or _lenders.Borrower()).find_offers(lock._key):
        if lender.is_committing:
            continue
        if (kept := _native.Transaction.lend([lender.native], lock._native)) is not None:
            # Record the loan first, and then read `is_committing` again. A concurrent `check` does
            # the reverse, so at least one of the two threads notices the other.
            lender.unproven_loans[id(kept._native)] = kept.name, None
            if not lender.is_committing:
                return kept, lender
            _cancel_loan(kept, lender)
    return None


def _cancel_loan(kept: LeaseBase, lender: Transaction | None) -> None:
    if lender is not None:
        del lender.unproven_loans[id(kept._native)]
    give_back([kept])


def _begin_loan[LeaseT: LeaseBase](
    lock: LockBase[LeaseT], kept: LeaseBase, lender: Transaction | None
) -> LeaseT:
    if lender is not None and lender.creator is not None and lender.creator is _callers.find_own():
        # A session's creator is inside its transaction, whoever has done the work so far.
        lender.join()
        del lender.unproven_loans[id(kept._native)]
        lender = None
    lease = lock._reuse_lease(kept)
    if lender is not None and lease._hold is not None:
        lease._hold.lender = ref(lender)
        lender.unproven_loans[id(kept._native)] = lease.name, lease._hold
    return lease


async def wait_or_borrow[LeaseT: LeaseBase](
    transactions: list[Transaction], lock: LockBase[LeaseT], wait: Callable[[], Awaitable[LeaseT]]
) -> tuple[LeaseT, bool]:
    """Awaits an acquire, or borrows the lease if the caller's transaction gets it meanwhile.

    Returns the lease, and whether it was lent.
    """
    if lock._others or not (transactions or _holds.is_enabled) or trio_task() is not None:
        return await wait(), False
    borrower = _lenders.Borrower()

    def borrow() -> tuple[LeaseBase, Transaction | None] | None:
        # If the kept lease can't serve this request, the wait goes on until its timeout.
        with suppress(FencelockError):
            return _borrow(transactions, lock, borrower)
        return None

    lease, loan = await _waiters.wait_or_borrow(
        lock._key,
        wait,
        borrow,
        lambda unused: _cancel_loan(*unused),
        lambda: bool(_lenders.find_keepers(lock._key)),
    )
    return (_begin_loan(lock, *loan), True) if lease is None else (lease, False)


@contextmanager
def lending[LeaseT: LeaseBase](locks: Sequence[LockBase[LeaseT]]) -> Iterator[dict[int, LeaseT]]:
    """Yields the kept leases that can be lent for `locks`, by each lock's index.

    If the block raises, the leases go back to their transactions.
    """
    lent: dict[int, LeaseT] = {}
    transactions = find_open()
    try:
        for index, lock in enumerate(locks):
            if (lease := lend(transactions, lock)) is not None:
                lent[index] = lease
        yield lent
    except BaseException:
        give_back(lent.values())
        raise


def give_back(lent: Iterable[LeaseBase]) -> None:
    """Gives up leases without waiting: a lent one goes back to its transactions.

    A lease that no transaction keeps is released in the background.
    """
    for lease in lent:
        _excuse_loan(lease)
        if not keep(lease, []):
            lease._native.give_back()


@contextmanager
def waiting(
    transactions: list[Transaction], lock: LockBase[Any], limit: float | None
) -> Iterator[float | None]:
    """Yields the timeout for a wait, which has a default inside transactions.

    If the wait times out, this adds advice about the transactions to the error.
    """
    if limit is None and transactions:
        locks = (one for one in (lock, *lock._others) if one._options.until_commit)
        limit = next(filter(None, (one._native.timeout_in_transaction for one in locks)), None)
    try:
        yield limit
    except AcquireTimeoutError as error:
        if isinstance(error, WouldDeadlockError):
            raise
        if transactions:
            error.args = (f"{error}{_native.Transaction.timeout_note(_natives(transactions))}",)
        keepers = (
            one for each in (lock, *lock._others) for one in _lenders.find_keepers(each._key)
        )
        if any(one.find_owner() is not None and one not in transactions for one in keepers):
            error.args = (
                f"{error}; if this task or thread works in the transaction that keeps the lock, "
                "run a statement in its session before the acquire",
            )
        raise


def postpone_mark(lease: LeaseBase) -> bool:
    """Has the caller's transactions mark a finished job as done when they commit.

    Returns False if there are none, or `until_commit` is off. The caller then marks the job itself.
    """
    transactions = {*_join_used(lease), *find_open()} if lease._lock._options.until_commit else ()
    lease._job = job = PendingJob(lease, len(transactions))
    for transaction in transactions:
        transaction.add_job(job)
    return bool(transactions)


def is_job_done(lease: LeaseBase) -> bool:
    """Whether the job of this lease is done, or will be when the caller's transactions commit."""
    if (job := lease._job) is None:
        return lease._native.is_done
    transactions = {*find_open(), *filter(None, [_find_lender(lease)])}
    is_done = job.commits_left == sum(job in one.pending_jobs() for one in transactions)
    if is_done:
        _excuse_loan(lease)
    return is_done


def postpone_close(client: ClientBase, grace: float) -> bool:
    """Postpones a client's close until the caller's transactions end. Returns whether it did.

    This applies only to a client with leases, whose loss could fail those commits.
    """
    transactions = find_open()
    if not (transactions and client._native.has_leases()):
        return False
    close = _PostponedClose(client, grace, len(transactions))
    for transaction in transactions:
        transaction.closes.append(close)
    return True
