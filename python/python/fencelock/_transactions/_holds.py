"""Finds the transactions of SQLAlchemy that are used between an acquire and its release.

A session may be used in a *child*: a task or thread that the lock's holder starts, as by
`asyncio.gather`. A child inherits a copy of the holder's context, so it reports its uses to a
`_Holder` that both copies share. A task that is still running at the release was not awaited, so
its transactions don't keep the lease.

A lease is *kept* if a transaction holds it past its release, and *lent* if that transaction returns
it from a later acquire.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar
from itertools import count
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakKeyDictionary, WeakSet, ref

from fencelock._transactions._callers import (
    Identity,
    find_inherited,
    find_own,
    find_task,
    identify_caller,
    pool_thread,
)

if TYPE_CHECKING:
    from fencelock._transactions._kept import Transaction

type Owners = frozenset[ref[Transaction]]
"""The transactions that have worked under a kept lease, and so may share it."""

is_enabled = False
"""Whether the hooks of SQLAlchemy are installed."""

_clock: Final = count(1)
"""Orders the beginnings of holds and the uses of transactions, across all callers."""


class _Holder:
    """A thread or task that holds leases.

    Its acquires are numbered. An SQL statement then records one number for each holder, instead of
    updating each lease.

    Attributes:
        used: For each transaction, this holder's count of acquires at the transaction's last use.
            For a use by a child, it is the count when that child started.
        tasks: For each transaction, the children that must have ended before its use counts:
            asyncio tasks that have used it, and a thread pool's call that has created its session.
        loans: The lock names of the lent leases that this holder is using, by the lease's owners
            and then by the number of the acquire.
    """

    def __init__(self, caller: Identity) -> None:
        self.caller = caller
        self.acquires = 0
        self.used: WeakKeyDictionary[Transaction, int] = WeakKeyDictionary()
        self.tasks: WeakKeyDictionary[Transaction, WeakSet[Any]] = WeakKeyDictionary()
        self.loans: dict[Owners, dict[int, str]] = {}


holders: ContextVar[tuple[tuple[ref[_Holder], int], ...]] = ContextVar(
    "fencelock.holders", default=()
)
"""The holders under whose locks the current context runs: the caller, and its parents.

Each comes with the number of its last acquire that this context has seen.
"""


def _find_holders() -> list[tuple[_Holder, int]]:
    return [(holder, number) for weak, number in holders.get() if (holder := weak()) is not None]


type Request = tuple[_Holder, int]
"""A holder, and the number of one of its acquires."""


def begin_request() -> Request:
    """Numbers a new acquire of the caller, and records that number in the current context.

    From now on, the caller and the children that it starts report their transactions under it.
    """
    caller, around = identify_caller(), _find_holders()
    holder = next((one for one, _ in around if one.caller == caller), None) or _Holder(caller)
    holder.acquires += 1
    _enter(holder, holder.acquires, around)
    return holder, holder.acquires


def _enter(holder: _Holder, number: int, around: list[Request]) -> None:
    others = ((ref(one), last) for one, last in around if one is not holder)
    holders.set((*others, (ref(holder), number)))


class Hold:
    """One *hold*: the span from an acquire to its release. It keeps its `_Holder` alive.

    Attributes:
        owners: The transactions that have worked under the lease before, if it is lent.
        call: The thread pool's call that has acquired the lease, if one has.
        lender: The transaction that has lent the lease although the holder had not used it yet.
    """

    __slots__ = ("_began", "_holder", "_name", "_number", "call", "lender", "owners")

    def __init__(self, name: str, owners: Owners = frozenset()) -> None:
        """Begins a hold of the caller. Only a lent lease has `owners`."""
        self._name = name
        self._began = next(_clock)
        self.owners = owners
        self.call = pool_thread.call
        self.lender: ref[Transaction] | None = None
        self._attach(begin_request())

    def _attach(self, request: Request) -> None:
        self._holder, self._number = request
        if self.owners:
            self._holder.loans.setdefault(self.owners, {})[self._number] = self._name

    def pass_to(self, request: Request) -> None:
        """Moves the hold to the task that called `acquire`, if another task ran the coroutine."""
        if request[0] is not self._holder:
            self.end()
            self._attach(request)
            _enter(*request, _find_holders())

    def find_used_by_successor(self) -> list[Transaction]:
        """Returns the transactions that were used under a lease whose acquirer has ended.

        The task or thread pool's call that acquired the lease has handed it to another caller,
        whose uses this hold has not recorded. The release runs in that caller's context, or in a
        copy of it, so the transactions are looked up there.
        """
        if not self._has_acquirer_ended():
            return []
        return [one for one in find_inherited() if one.last_use > self._began]

    def _has_acquirer_ended(self) -> bool:
        caller = self._holder.caller
        if (task := caller[2]) is not None and task() is None:
            return True
        acquirer = find_task(caller) or self.call
        return acquirer is not None and acquirer.done()

    def find_used(self) -> list[Transaction]:
        """Returns the open transactions that the holder or its children have used in this hold."""
        used = self._holder.used
        # `keyrefs` makes a copy in one step, as a child thread may add a transaction.
        alive = (one for weak in used.keyrefs() if (one := weak()) is not None)
        found = (one for one in alive if not one.has_ended and used[one] >= self._number)
        tasks = self._holder.tasks
        return [one for one in found if all(task.done() for task in tasks.get(one, ()))]

    def is_around_caller(self) -> bool:
        """Whether the caller is the holder, or a child that was started in this hold."""
        return any(one is self._holder and last >= self._number for one, last in _find_holders())

    def has_used(self, transaction: Transaction) -> bool:
        """Whether the holder or a child, also one that still runs, has used this transaction."""
        return self._holder.used.get(transaction, 0) >= self._number

    def end(self) -> None:
        """Ends the hold at the lease's release, so that `find_loans` no longer yields it."""
        if (names := self._holder.loans.get(self.owners)) is not None:
            names.pop(self._number, None)
            if not names:
                self._holder.loans.pop(self.owners, None)


def note_use(transaction: Transaction) -> None:
    """Tells the holds around the caller that it uses a transaction."""
    transaction.last_use = next(_clock)
    for holder, number in _find_holders():
        if holder.used.get(transaction, 0) < number:
            holder.used[transaction] = number
        if holder.caller == identify_caller():
            continue
        # Record the children whose use counts only once they have ended. A thread that uses the
        # holder's session is not among them: it can't be cancelled, so its use always counts.
        child = find_task() or (pool_thread.call if transaction.creator is find_own() else None)
        if child is not None:
            holder.tasks.setdefault(transaction, WeakSet()).add(child)


def find_loans() -> Iterator[tuple[str, Owners]]:
    """Yields the lock name and the owners of the lent leases under which the caller runs.

    Of one holder's leases with the same owners, only the first is yielded.
    """
    for holder, number in _find_holders():
        for owners, names in holder.loans.copy().items():
            try:
                first, name = next(iter(names.items()))
            except StopIteration, RuntimeError:
                # The holder's thread is releasing the lease at this moment.
                continue
            if first <= number:
                yield name, owners
