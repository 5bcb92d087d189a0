"""Finds the transactions of SQLAlchemy that can lend a lease to a caller that has not used them.

A transaction keeps a lease that is released inside it, and *lends* it to later acquires that work
in the same transaction. But an acquire comes before the work, so it can't tell which session that
work will use. A caller is offered a kept lease only in these cases: it is a thread pool's call that
was given the session, it continues its submitter's batch in its thread's `scoped_session`, or it is
the lock's heir (see `find_heirs`) or is awaited by that heir. Other callers wait for the commit.
`Transaction.check` fails the commit if the borrower works in another transaction.
"""

# ruff: noqa: ANN401

from collections.abc import Iterator
from typing import Any, Final
from weakref import WeakKeyDictionary, ref

from fencelock._process._leases import LockKey
from fencelock._transactions import _awaits, _callers, _waiters
from fencelock._transactions._transaction import Transaction, keepers

_WRAPPER_DEPTH: Final = 4
"""How many nested partials and closures may lie between a pool's call and its session."""

_offered_at_end: WeakKeyDictionary[Any, set[LockKey]] = WeakKeyDictionary()
"""For each task, the locks that get a new heir when it ends."""


def _task_or_record(caller: _callers.Caller) -> Any:
    return _callers.find_task(caller.identity) or caller


def find_heirs(transaction: Transaction, key: LockKey) -> list[ref[Any]]:
    """Returns the caller, whose released lock a transaction keeps, and then those that await it.

    The first of them that has not ended is the lock's *heir*: the caller that continues the work of
    the transaction.
    """
    if transaction.find_owner() is None:
        return []
    if (task := _callers.find_task(_callers.identify())) is not None:
        heirs = _awaits.find_chain(task)
    elif (call := _callers.worker.call) is not None:
        heirs = [call, _task_or_record(call.submitter)]
    else:
        # Nothing tells who waits for a plain thread, so its locks have no heir.
        return []
    if transaction.creator is not None:
        # End the list at the session's creator. The tasks that await the creator, such as a
        # server's main task, don't work in its session.
        creator = _task_or_record(transaction.creator)
        heirs = [*(heirs[: heirs.index(creator)] if creator in heirs else heirs), creator]
    for heir in heirs[:-1] if task is not None else ():
        if heir not in _offered_at_end:
            heir.add_done_callback(_offer_locks)
        _offered_at_end.setdefault(heir, set()).add(key)
    return [ref(one) for one in heirs]


def _offer_locks(task: object) -> None:
    for key in _offered_at_end.pop(task):
        _waiters.offer(key)


def find_keepers(key: LockKey) -> list[Transaction]:
    """Returns the open transactions that keep a lock."""
    return [] if (table := keepers.get(key)) is None else table.find_open()


def find_offers(transactions: list[Transaction], key: LockKey, task: Any) -> Iterator[Transaction]:
    """Yields those of a lock's keepers that offer their lease to `task`, or else to the caller."""
    task = task or _callers.find_task(_callers.identify())
    call = _callers.worker.call if task is None else None
    for transaction in transactions:
        if (owner := transaction.find_owner()) is None:
            continue
        heirs = [weak() for weak in keepers.get(key, _callers.Table()).get(transaction.weak, ())]
        if _is_awaited(heirs, task):
            yield transaction
        elif call is not None:
            # An earlier call of this submitter may have left the lock in this thread's session.
            is_in_batch = _task_or_record(call.submitter) in heirs
            is_given = any(given is owner for given in _awaits.unwrap(call.given, _WRAPPER_DEPTH))
            if is_given or (is_in_batch and transaction.is_in_threads_session()):
                yield transaction


def _is_awaited(heirs: list[Any], task: Any) -> bool:
    """Whether a lock's heir is this task or the calling thread, or awaits the task."""
    heir = next((one for one in heirs if one is not None and not one.done()), None)
    if heir is None or task is None:
        return heir is not None and heir is _callers.find_own()
    # A task that the last holder has started is outside its transaction.
    return heir is task or (heir is not heirs[0] and heir in _awaits.find_chain(task))
