"""Finds the transactions of SQLAlchemy that can lend a lease to a caller that has not used them.

A transaction keeps a lease that is released inside it, and *lends* it to later acquires that work
in the same transaction. But an acquire comes before the work, so it can't tell which session that
work will use. A caller is offered a kept lease only in these cases: it is a thread pool's call that
was given the session, it continues its submitter's batch in its thread's `scoped_session`, or it is
the lock's heir (see `_heirs`) or is awaited by that heir. Any other caller waits for the commit.
`Transaction.check` fails the commit if the borrower works in another transaction.
"""

# ruff: noqa: ANN401

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary, ref

from fencelock._transactions import _awaits, _callers, _waiters

if TYPE_CHECKING:
    from fencelock._process._leases import LockKey
    from fencelock._transactions._kept import Transaction

_WRAPPER_DEPTH: Final = 4
"""How many nested partials and closures may lie between a pool's call and its session."""

_heirs: WeakKeyDictionary[Transaction, dict[LockKey, list[ref[Any]]]] = WeakKeyDictionary()
"""For each transaction and kept lock: the caller that released it, and then those that await it.

The first of them that has not ended is the lock's *heir*: the caller that continues the work of the
transaction.
"""

_offered_at_end: WeakKeyDictionary[Any, WeakKeyDictionary[Transaction, set[LockKey]]] = (
    WeakKeyDictionary()
)
"""For each task, the locks that get a new heir when it ends."""


def _task_or_record(caller: _callers.Caller) -> Any:
    return _callers.find_task(caller.identity) or caller


def note_kept(transactions: Iterable[Transaction], key: LockKey) -> None:
    """Notes that the caller has released a lock, which these transactions keep."""
    if (task := _callers.find_task()) is not None:
        callers = _awaits.find_chain(task)
    elif (call := _callers.pool_thread.call) is not None:
        callers = [call, _task_or_record(call.submitter)]
    else:
        # Nothing tells who waits for a plain thread, so its locks have no heir.
        callers = []
    for transaction in transactions:
        heirs = callers
        if callers and transaction.creator is not None:
            # End the list at the session's creator. The tasks that await the creator, such as a
            # server's main task, don't work in its session.
            creator = _task_or_record(transaction.creator)
            heirs = [
                *(callers[: callers.index(creator)] if creator in callers else callers),
                creator,
            ]
        _heirs.setdefault(transaction, {})[key] = [ref(one) for one in heirs]
        for heir in heirs[:-1] if task is not None else ():
            if heir not in _offered_at_end:
                _offered_at_end[heir] = WeakKeyDictionary()
                heir.add_done_callback(_offer_locks)
            _offered_at_end[heir].setdefault(transaction, set()).add(key)


def _offer_locks(task: object) -> None:
    for keys in list(_offered_at_end.pop(task).values()):
        for key in keys:
            _waiters.offer(key)


def find_keepers(key: LockKey) -> list[Transaction]:
    """Returns the open transactions that keep a lock."""
    # `keyrefs` makes a copy in one step, as another thread may add a transaction.
    alive = (one for weak in _heirs.keyrefs() if (one := weak()) is not None)
    return [one for one in alive if not one.has_ended and key in _heirs[one]]


def _unwrap(values: Iterable[object], depth: int = _WRAPPER_DEPTH) -> Iterator[object]:
    """Yields the values, and those that partials and closures among them have bound."""
    for value in values if depth else ():
        yield value
        if isinstance(value, partial):
            yield from _unwrap((value.func, *value.args, *value.keywords.values()), depth - 1)
        elif isinstance(value, FunctionType):
            for cell in value.__closure__ or ():
                # A variable that is not assigned yet has an empty cell.
                with suppress(ValueError):
                    yield from _unwrap((cell.cell_contents,), depth - 1)


class Borrower:
    """Records who calls an acquire, so that the event loop can borrow for it while it waits."""

    def __init__(self) -> None:
        self._task = _callers.find_task()
        self._record = _callers.find_own()
        self._call = _callers.pool_thread.call if self._task is None else None

    def find_offers(self, key: LockKey) -> Iterator[Transaction]:
        """Yields the transactions that offer this caller their lease of a lock."""
        if not (keepers := find_keepers(key)):
            return
        given = set() if self._call is None else set(map(id, _unwrap(self._call.given)))
        for transaction in keepers:
            owner = transaction.find_owner()
            if (
                (owner is not None and id(owner) in given)
                or self._is_in_batch(transaction, key)
                or self._is_awaited(transaction, key)
            ):
                yield transaction

    def _is_in_batch(self, transaction: Transaction, key: LockKey) -> bool:
        """Whether an earlier call of this submitter has left the lock in this thread's session."""
        if self._call is None or not transaction.is_in_threads_session():
            return False
        submitter = _task_or_record(self._call.submitter)
        return any(weak() is submitter for weak in _heirs[transaction][key])

    def _is_awaited(self, transaction: Transaction, key: LockKey) -> bool:
        """Whether the lock's heir is this caller, or awaits it."""
        callers = [weak() for weak in _heirs[transaction][key]]
        running = (one for one in callers if one is not None and not one.done())
        if (heir := next(running, None)) is None:
            return False
        if self._task is None:
            return heir is self._record
        if heir is callers[0] and heir is not self._task:
            # A task that the last holder has started is outside its transaction.
            return False
        return heir in _awaits.find_chain(self._task)
