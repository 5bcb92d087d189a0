"""Finds the transactions that are used in a *hold*: between an acquire and its release.

A hold and each use of a transaction read `clock`. A transaction was used in a hold if its last use
is later than the hold's beginning, and if it has to do with the holder. For Django, that means that
the holder is inside it.

A session of SQLAlchemy may also be used in a *child*: a task or thread that the holder starts, as
by `asyncio.gather`. A child inherits a copy of the holder's context, so it reports its uses to a
`_Holder` that both copies share. A task that is still running at the release was not awaited, so
its transactions don't keep the lease, unless a task group of anyio will await it.

A lease is *kept* if a transaction holds it past its release, and *lent* if that transaction returns
it from a later acquire.
"""

from __future__ import annotations

import math
import sys
import threading
from collections.abc import Iterator, Sequence
from contextvars import ContextVar
from itertools import count
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakSet, ref

from fencelock._transactions import _callers
from fencelock._transactions._callers import (
    Identity,
    Table,
    find_task,
    identify,
    is_awaited,
    worker,
)

if TYPE_CHECKING:
    from fencelock._scopes._tracking import CallerId
    from fencelock._transactions._transaction import Transaction

type Owners = frozenset[ref[Transaction]]
"""The transactions that keep a lease, and so may share it."""

follows_children = False
"""Whether the hooks of SQLAlchemy are installed."""

clock: Final = count(1)
"""Orders the beginnings of holds and the uses of transactions, across all callers."""

_in_plain_threads: Final[Table[int]] = Table()
"""The time of each transaction's last use by a thread that is neither a pool's nor the main one."""


class _Holder:
    """A thread or task that holds leases.

    An SQL statement records one time for each holder, instead of updating each lease.

    Attributes:
        used: For each transaction, the time of this holder's last acquire before the transaction's
            last use. For a use by a child, it is the last acquire before that child started.
        children: For each transaction, the children that must have ended before its use counts:
            asyncio tasks that have used it, and a thread pool's call that has created its session.
        loans: The lock names of the lent leases that this holder is using, by the lease's owners
            and then by the time of the acquire.
    """

    __slots__ = ("__weakref__", "caller", "children", "loans", "used")

    def __init__(self, caller: Identity) -> None:
        self.caller = caller
        self.used: Table[int] = Table()
        self.children: Table[WeakSet[Any]] = Table()
        self.loans: dict[Owners, dict[int, str]] = {}

    def note_use(self, transaction: Transaction, acquired: int, user: Identity) -> None:
        if self.used.get(transaction.weak, 0) < acquired:
            self.used.add(transaction, acquired)
        if user == self.caller:
            return
        # A thread that uses the holder's session is no such child: it can't be cancelled, so its
        # use always counts.
        is_creator = transaction.creator is _callers.find_own()
        if (child := find_task(user) or (worker.call if is_creator else None)) is not None:
            if (children := self.children.get(transaction.weak)) is None:
                self.children.add(transaction, children := WeakSet())
            children.add(child)


type _Acquires = tuple[tuple[ref[_Holder], int], ...]

holders: ContextVar[_Acquires] = ContextVar("fencelock.holders", default=())
"""The holders under whose locks the current context runs: the caller, and its parents.

Each comes with the time of its last acquire that this context has seen.
"""

starters: ContextVar[_Acquires] = ContextVar("fencelock.starters", default=())
"""The `holders` of the caller that has started this plain thread, which may outlive their locks."""

type Request = tuple[_Holder, int]
"""A holder, and the time of one of its acquires."""


def begin_request() -> Request:
    """Begins an acquire whose coroutine another task may run. See `Hold.pass_to`."""
    return _note_acquire(identify(), next(clock))


def _note_acquire(caller: Identity, now: int, holder: _Holder | None = None) -> Request:
    """Records an acquire in the current context, where the children that start later see it."""
    others = []
    for entry in holders.get():
        if (one := entry[0]()) is None:
            continue
        if one.caller == caller:
            holder = holder or one
        else:
            others.append(entry)
    holder = holder or _Holder(caller)
    holders.set((*others, (ref(holder), now)))
    return holder, now


def is_holder() -> bool:
    """Whether the caller has acquired a lease that it has not released."""
    return any((one := weak()) and one.caller == identify() for weak, _ in holders.get())


class Hold:
    """The span from an acquire to its release. It keeps its `_Holder` alive.

    Attributes:
        began: The `clock` at the acquire.
        call: The thread pool's call that has acquired the lease, if one has.
        around: The transactions that the holder was inside when it gave the lease to a stream.
        owners: The transactions that keep the lease, if it is lent.
        lender: The transaction that has lent the lease although the holder had not used it yet.
    """

    began: float
    call: _callers.PoolCall | None = None
    around: Sequence[ref[Transaction]] = ()
    owners: Owners = frozenset()
    lender: ref[Transaction] | None = None
    _request: Request | None = None
    _entered: _callers.Entries = ()
    _thread = 0

    def __init__(self, caller_id: CallerId | None) -> None:
        self.began = now = next(clock)
        self._outer_error = id(sys.exception())
        if entered := _callers.entered.get():
            self._entered, self._thread = entered, threading.get_ident()
        if follows_children:
            self.call = worker.call
            self._request = _note_acquire(identify(caller_id), now)

    def has_failed(self) -> bool:
        """Whether an exception that was raised in this hold is passing through the caller."""
        return (error := sys.exception()) is not None and id(error) != self._outer_error

    def note_loan(self, name: str, owners: Owners) -> None:
        """Notes that the lease is lent, so that `find_loans` yields it until `end_loan`."""
        if owners:
            self._request = holder, acquired = self._request or begin_request()
            self.owners = owners
            holder.loans.setdefault(owners, {})[acquired] = name

    def end_loan(self) -> str | None:
        """Undoes `note_loan`, and returns the name that it was given."""
        if self._request is None or not self.owners:
            return None
        holder, acquired = self._request
        names = holder.loans.get(self.owners, {})
        name = names.pop(acquired, None)
        if not names:
            holder.loans.pop(self.owners, None)
        return name

    def pass_to(self, request: Request) -> None:
        """Moves the hold to the task that called `acquire`, if another task ran the coroutine."""
        if self._request is not None and request[0] is not self._request[0]:
            name = self.end_loan()
            self._request = _note_acquire(request[0].caller, request[1], request[0])
            if name is not None:
                self.note_loan(name, self.owners)

    def has_used(self, transaction: Transaction) -> bool:
        """Whether the holder or a child, also one that still runs, has used this transaction."""
        request = self._request
        return request is not None and request[0].used.get(transaction.weak, 0) >= request[1]

    def find_reported(self) -> list[Transaction]:
        """Returns the open transactions that the holder or its awaited children have used."""
        if self._request is None:
            return []
        holder = self._request[0]
        used = filter(self.has_used, holder.used.find_open())
        return [one for one in used if all(map(is_awaited, holder.children.get(one.weak, ())))]

    def find_delegated(self) -> list[Transaction]:
        """Returns the transactions that others have used, or whose lease they release."""
        found: list[Transaction] = []
        if self._entered and self._thread != threading.get_ident():
            # Only Django's transactions have a thread's number as their user.
            found += _callers.find_entered_by(self._thread, self._entered)
        if follows_children:
            if (own := _callers.find_own()) is not None:
                created = own.transactions.find_open()
                found += [one for one in created if self._is_used_for_creator(one)]
            if (call := worker.call) is not None and call is not self.call:
                # This call did not acquire the lease, so it releases it on behalf of its submitter.
                found += call.find_submitters_transactions()
        return found

    def _is_used_for_creator(self, transaction: Transaction) -> bool:
        """Whether a thread, or a task from before the acquire, has used the holder's session."""
        is_unreported = transaction.last_use > self.began and not self.has_used(transaction)
        return is_unreported or transaction.last_use_in_thread > self.began

    def has_changed_hands(self) -> bool:
        """Whether the task or pool's call that acquired the lease has ended.

        It has then handed the lease to another caller, whose uses this hold has not recorded. The
        release runs in that caller's context, or in a copy of it.
        """
        if self._request is None:
            return False
        if isinstance(caller := self._request[0].caller, ref) and caller() is None:
            return True
        return (acquirer := find_task(caller) or self.call) is not None and acquirer.done()

    def note_freed(self, name: str, keepers: list[Transaction]) -> None:
        """Notes the transactions that plain threads have used in this hold, but that don't keep it.

        Nothing tells whether such a thread worked for the holder, until the holder commits for it.
        """
        for one in _in_plain_threads.find_later(self.began) if _in_plain_threads else ():
            if one not in keepers and one.find_counting():
                _callers.register().freed.add(one, name)
                if worker.call is not None:
                    worker.call.submitter.freed.add(one, name)


UNSEEN: Final = Hold(None)
"""The hold of a lease that was acquired before a framework's import. Any use is later."""
UNSEEN.began = -1

RELEASED: Final = Hold(None)
"""The hold of a lease that the program has released. No use is later."""
RELEASED.began = math.inf


def note_use(transaction: Transaction) -> None:
    """Records that the caller uses a transaction of SQLAlchemy."""
    user, now, around = identify(), transaction.note_use(), holders.get()
    if not isinstance(user, ref):
        transaction.last_use_in_thread = now
        if (call := worker.call) is not None:
            call.used.add(transaction, None)
        elif user.is_secondary:
            _in_plain_threads.add(transaction, now)
            # The holder that has started this thread may have created a session before the hooks.
            around += starters.get() if transaction.creator is None else ()
    for weak, acquired in around:
        if (holder := weak()) is not None:
            holder.note_use(transaction, acquired, user)
    _callers.enter(transaction, user)


def adopt(transaction: Transaction) -> None:
    """Notes that an unknown caller may use a transaction under any lock. See `Hold.note_freed`."""
    _in_plain_threads.add(transaction, sys.maxsize)
    _callers.older.append((None, transaction.weak))


def find_loans() -> Iterator[tuple[str, Owners]]:
    """Yields the lock name and the owners of the lent leases under which the caller runs.

    Of one holder's leases with the same owners, only the first is yielded.
    """
    for weak, acquired in (*holders.get(), *starters.get()):
        for owners, names in holder.loans.copy().items() if (holder := weak()) else ():
            # The copy is needed, as the holder's thread may be releasing a lease at this moment.
            if (first := next(iter(names.copy().items()), None)) and first[0] <= acquired:
                yield first[1], owners
