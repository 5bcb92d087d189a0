"""Finds the transactions of SQLAlchemy that are used between an acquire and its release.

A session may be used in a task or thread that the holder starts, as by `asyncio.wait_for`. Such a
child inherits a copy of the holder's context, so it reports to an object that both copies share.
A task that is still running at the release was not awaited, and has its transactions to itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, TypeAlias
from weakref import WeakKeyDictionary, WeakSet, ref

from fencelock._transactions._callers import find_own, find_task, identify_caller, pool_thread

if TYPE_CHECKING:
    from fencelock._transactions._kept import Transaction

Owners: TypeAlias = "frozenset[ref[Transaction]]"
"""The transactions that have worked under a kept lease, and so may share it."""

is_enabled = False
"""Whether the hooks of SQLAlchemy are installed."""


class _Holder:
    """A thread or task with leases. It numbers its acquires, so no statement visits each lease.

    Attributes:
        used: For each transaction, the number of the last acquire that its users were started
            after.
        tasks: For each transaction, the child tasks of asyncio that have used it, and the pool's
            call that has created its session.
        loans: The names of the lent leases that are in use, by their owners and their numbers.
    """

    def __init__(self, caller: object) -> None:
        self.caller = caller
        self.acquires = 0
        self.used: WeakKeyDictionary[Transaction, int] = WeakKeyDictionary()
        self.tasks: WeakKeyDictionary[Transaction, WeakSet[Any]] = WeakKeyDictionary()
        self.loans: dict[Owners, dict[int, str]] = {}


holders: ContextVar[tuple[tuple[ref[_Holder], int], ...]] = ContextVar(
    "fencelock.holders", default=()
)
"""The holders around the current context, each with the number of its last acquire in it."""


def _find_holders() -> list[tuple[_Holder, int]]:
    return [(holder, number) for weak, number in holders.get() if (holder := weak()) is not None]


class Hold:
    """The time from an acquire to its release. A `_Holder` lives as long as one of its holds.

    Attributes:
        owners: The transactions that have worked under the lease before, if it is lent.
        call: The pool's call that has acquired the lease, if one has.
        lender: The transaction that has lent the lease although the holder had not used it yet.
    """

    __slots__ = ("_holder", "_number", "call", "lender", "owners")

    def __init__(self, name: str, owners: Owners = frozenset()) -> None:
        """Begins a hold of the caller. Only a lent lease has `owners`."""
        caller, around = identify_caller(), _find_holders()
        holder = next((one for one, _ in around if one.caller == caller), None) or _Holder(caller)
        holder.acquires += 1
        self._holder, self._number, self.owners = holder, holder.acquires, owners
        self.call = pool_thread.call
        self.lender: ref[Transaction] | None = None
        others = ((ref(one), number) for one, number in around if one is not holder)
        holders.set((*others, (ref(holder), self._number)))
        if owners:
            holder.loans.setdefault(owners, {})[self._number] = name

    def find_used(self) -> list[Transaction]:
        """Returns the open transactions that the holder or its children have used in this hold."""
        used = self._holder.used
        # `keyrefs` makes a copy in one step, as a child thread may add a transaction.
        alive = (one for weak in used.keyrefs() if (one := weak()) is not None)
        found = (one for one in alive if not one.has_ended and used[one] >= self._number)
        tasks = self._holder.tasks
        return [one for one in found if all(task.done() for task in tasks.get(one, ()))]

    def has_used(self, transaction: Transaction) -> bool:
        """Whether the holder or a child, also one that still runs, has used this transaction."""
        return self._holder.used.get(transaction, 0) >= self._number

    def end(self) -> None:
        """Notes the release."""
        if (names := self._holder.loans.get(self.owners)) is not None:
            names.pop(self._number, None)
            if not names:
                self._holder.loans.pop(self.owners, None)


def note_use(transaction: Transaction) -> None:
    """Tells the holds around the caller that it uses a transaction."""
    for holder, number in _find_holders():
        if holder.used.get(transaction, 0) < number:
            holder.used[transaction] = number
        if holder.caller == identify_caller():
            continue
        # A thread can't be cancelled, so one that runs on with the holder's session still counts.
        child = find_task() or (pool_thread.call if transaction.creator is find_own() else None)
        if child is not None:
            holder.tasks.setdefault(transaction, WeakSet()).add(child)


def find_loans() -> Iterator[tuple[str, Owners]]:
    """Yields the name and the owners of lent leases around the caller, once for equal owners."""
    for holder, number in _find_holders():
        for owners, names in holder.loans.copy().items():
            try:
                first, name = next(iter(names.items()))
            except (StopIteration, RuntimeError):
                # The holder's thread is releasing the lease at this moment.
                continue
            if first <= number:
                yield name, owners
