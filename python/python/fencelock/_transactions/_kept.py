"""Keeps a released lease held until the end of the transactions that were used under it.

The rules are in the engine's `Transaction`. This module finds the transactions to apply them to.
Locks call it only if `is_enabled`.

A transaction *counts* if it may change rows; each hook in `_frameworks` says when it does. To
*lend* a kept lease is to return it from a later acquire in the same transaction.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from fencelock import _native
from fencelock._scopes._held_sets import HeldSet
from fencelock._scopes._tracking import end_scope
from fencelock._transactions import _callers, _holds, _lenders, _transaction, _waiters
from fencelock._transactions._holds import RELEASED
from fencelock._transactions._transaction import MISUSED, Transaction, keepers
from fencelock.errors import NotHeldError, WouldDeadlockError

if TYPE_CHECKING:
    from fencelock._api._base import ClientBase, LeaseBase, LockBase

is_enabled = False
"""Whether the hooks of a framework are installed."""

type Loan = tuple[LeaseBase, Transaction | None]
"""A kept lease, with its lender unless the borrower is inside that transaction."""


def _of_this_process(transactions: Iterable[Transaction]) -> list[Transaction]:
    generation = _native.fork_generation()
    return [one for one in dict.fromkeys(transactions) if one.generation == generation]


def find_open() -> list[Transaction]:
    """Returns the counting transactions that the caller is inside."""
    if not (entered := _callers.find_entered()):
        return entered
    return _of_this_process([each for one in entered for each in one.find_counting()])


def has_locks() -> bool:
    """Whether the caller holds a lock, or one of its transactions keeps one."""
    if not keepers:
        return _holds.is_holder()
    own = _callers.find_own()
    transactions = [*_callers.find_entered(), *(own.transactions.find_open() if own else ())]
    return bool(_natives(transactions)) or _holds.is_holder()


def _find_keepers(lease: LeaseBase, *, is_by_holder: bool = True) -> list[Transaction]:
    """Returns the counting transactions that were used under a lease, by any thread or task.

    The caller joins them, apart from those that it has only inherited.
    """
    hold, key = lease._hold, lease._lock._key
    if is_by_holder:
        entered = _callers.find_entered()
        own = [*entered, *hold.find_delegated()]
    else:
        entered = own = [one for weak in hold.around if (one := weak())]
    related = [one for one in dict.fromkeys([*hold.find_reported(), *own]) if not one.has_ended]
    found = [each for one in related for each in one.find_keepers(key, hold.began)]
    for one in found:
        if one not in entered:
            one.join()
    if hold.has_changed_hands():
        inherited = _callers.find_inherited()
        found += [each for one in inherited for each in one.find_keepers(key, hold.began)]
    return _of_this_process(found)


def _excuse_loan(lease: LeaseBase) -> None:
    """Lets a lease's lender commit although the borrower has not used its transaction."""
    if (weak := lease._hold.lender) is not None and (lender := weak()) is not None:
        lender.unproven_loans.pop(id(lease._native), None)


def _end_loan(lease: LeaseBase, used: list[Transaction]) -> None:
    """Fails the commits that the hold of a lent lease has made unsafe."""
    hold = lease._hold
    if hold.lender is not None and (lender := hold.lender()) is not None:
        if id(lease._native) in lender.unproven_loans and not hold.has_used(lender):
            lender.refusal = lease.name, MISUSED
        _excuse_loan(lease)
    if hold.end_loan() is not None:
        for transaction in used:
            transaction.note_loan(lease.name, hold.owners)


def keep(lease: LeaseBase, *, is_by_holder: bool = True) -> bool:
    """Runs before each release. Returns True if a transaction keeps the lease instead.

    Without `is_by_holder`, the caller may be unrelated to the lease, as a finalizer is.

    Raises:
        NotHeldError: The lease is kept, and the program has released it before.
    """
    hold = lease._hold
    # Each use of a transaction advances the clock.
    is_unused = next(_holds.clock) == hold.began + 1 and not _callers.entered.get()
    if not lease._was_kept and (is_unused or not lease._lock._options.until_commit):
        lease._hold = RELEASED
        return False
    transactions = _find_keepers(lease, is_by_holder=is_by_holder)
    if is_by_holder:
        hold.note_freed(lease.name, transactions)
    if lease._was_kept:
        _end_loan(lease, transactions)
    lease._hold = RELEASED
    if not (transactions or lease._was_kept):
        return False
    for transaction in transactions:
        transaction.open_native()
    # Another thread may be ending a transaction. From now on, it sees `native`, and ends that, too.
    transactions = [one for one in transactions if not one.has_ended]
    if not _native.Transaction.keep(_natives(transactions), lease._native, lease):
        return False
    key, has_failed = lease._lock._key, is_by_holder and hold.has_failed()
    owners = [one for weak in lease._owners if (one := weak()) and not one.has_ended]
    lease._was_kept = True
    lease._owners = frozenset([one.weak for one in (*owners, *transactions)])
    for one in transactions:
        one.note_kept(key, _lenders.find_heirs(one, key), has_failed=has_failed)
    end_scope(lease)
    _waiters.offer(key)
    return True


def keep_for_stream(lease: LeaseBase) -> None:
    """Lets the transactions that were used under a lease keep it, and borrows it back."""
    if lease._lock._options.until_commit and (found := _find_keepers(lease)) and keep(lease):
        lend(found, lease._lock)
    if lease._hold is not _holds.UNSEEN:
        # The stream may be read inside the caller's transactions, but end anywhere.
        lease._hold.around = [one.weak for one in _callers.find_entered()]


def keep_members(held: HeldSet) -> HeldSet | None:
    """Like `keep`, for a set. Returns the leases to release now; None if there are none.

    Raises:
        NotHeldError: The program has released all leases before.
    """
    if not is_enabled:
        return held
    rest, has_kept = [], False
    for lease in held.leases:
        # After the set's first release, a lease that is still held may be lent to other code.
        if held.was_kept and lease.is_held():
            continue
        with suppress(NotHeldError):
            if keep(lease):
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


def _natives(transactions: Iterable[Transaction]) -> list[_native.Transaction]:
    return [one.native for one in transactions if one.native is not None]


def lend[T: LeaseBase](transactions: list[Transaction], lock: LockBase[T]) -> T | None:
    """Returns the kept lease that takes the place of an acquire of `lock`, if there is one.

    Raises:
        WouldDeadlockError: The kept lease can't serve this request.
        LockLostError: The kept lease has ended.
    """
    # A lock with `_others` stands for a set, whose members `lending` has already tried to borrow.
    loan = borrow(transactions, lock, None) if keepers and not lock._others else None
    return None if loan is None else begin_loan(lock, loan)


def borrow(transactions: list[Transaction], lock: LockBase[Any], task: object) -> Loan | None:
    """Takes a kept lease for the caller, or for a waiting `task`. It raises as `lend` does."""
    others = _lenders.find_keepers(lock._key)
    own = _natives([*transactions, *(one for one in others if one.is_bound_to_caller())])
    if own and (kept := _native.Transaction.lend(own, lock._native)) is not None:
        return kept, None
    for lender in _lenders.find_offers(others, lock._key, task) if others else ():
        offer = [] if lender.is_committing else _natives([lender])
        if offer and (kept := _native.Transaction.lend(offer, lock._native)) is not None:
            # Record the loan first, and then read `is_committing` again. A concurrent `check` does
            # the reverse, so at least one of the two threads notices the other.
            lender.unproven_loans[id(kept._native)] = kept.name, None
            if not lender.is_committing:
                return kept, lender
            cancel_loan((kept, lender))
    return None


def cancel_loan(loan: Loan) -> None:
    """Undoes `borrow`."""
    kept, lender = loan
    if lender is not None:
        del lender.unproven_loans[id(kept._native)]
    give_back([kept])


def begin_loan[LeaseT: LeaseBase](lock: LockBase[LeaseT], loan: Loan) -> LeaseT:
    """Hands a borrowed lease to the caller."""
    kept, lender = loan
    lease = lock._reuse_lease(kept)
    lease._hold = hold = _holds.Hold(None)
    hold.note_loan(lease.name, lease._owners)
    if lender is None:
        return lease
    if lender.creator is not None and lender.creator is _callers.find_own():
        # A session's creator is inside its transaction, whoever has done the work so far.
        lender.join()
        del lender.unproven_loans[id(kept._native)]
    else:
        hold.lender = lender.weak
        lender.unproven_loans[id(kept._native)] = lease.name, hold
    return lease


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
        if not keep(lease, is_by_holder=False):
            lease._native.give_back()


def default_timeout(lock: LockBase[Any]) -> float | None:
    """Returns the timeout of a wait inside a transaction, if the program gives none."""
    for one in (lock, *lock._others):
        if one._options.until_commit and (limit := one._native.timeout_in_transaction):
            return limit
    return None


def add_advice(error: Exception, transactions: list[Transaction], lock: LockBase[Any]) -> None:
    """Adds advice about the transactions to the error of a wait."""
    if isinstance(error, WouldDeadlockError):
        return
    if transactions:
        error.args = (f"{error}{_native.Transaction.timeout_note(_natives(transactions))}",)
    others = (one for each in (lock, *lock._others) for one in _lenders.find_keepers(each._key))
    if any(one.find_owner() is not None and one not in transactions for one in others):
        when = "if this task or thread works in the transaction that keeps the lock"
        error.args = (f"{error}; {when}, run a statement in its session before the acquire",)


def postpone_mark(lease: LeaseBase) -> bool:
    """Has the transactions that a job has used mark it as done when they commit.

    Returns False if there are none, or `until_commit` is off. The caller then marks the job itself.
    """
    transactions = []
    if is_enabled and lease._lock._options.until_commit:
        for one in _callers.find_entered():
            one.note_job(lease._hold.began)
        transactions = [each for one in _find_keepers(lease) for each in one.find_counting()]
        transactions = _of_this_process(transactions)
    lease._job = job = _transaction.PendingJob(lease._native, len(transactions))
    for transaction in transactions:
        transaction.add_job(job)
    return bool(transactions)


def is_job_done(lease: LeaseBase) -> bool:
    """Whether the job of this lease is done, or will be when its transactions commit."""
    if (job := lease._job) is not None and not job.is_undone:
        _excuse_loan(lease)
    return lease._native.is_done if job is None else not job.is_undone


def postpone_close(client: ClientBase, grace: float) -> bool:
    """Postpones a client's close until the caller's transactions end. Returns whether it did.

    This applies only to a client with leases, whose loss could fail those commits.
    """
    transactions = find_open()
    if not (transactions and client._native.has_leases()):
        return False
    close = _transaction.PostponedClose(client, grace, len(transactions))
    for transaction in transactions:
        transaction.closes.append(close)
    return True
