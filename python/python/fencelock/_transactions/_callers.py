"""Identifies the callers that use transactions, and relates them to the creator of a session.

Other threads may use a session without inheriting its creator's context, so the session records its
creator. Likewise, a call in a thread pool records its submitter.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Sequence
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any
from weakref import ref

from fencelock._scopes._tracking import CallerId, current_caller

if TYPE_CHECKING:
    from fencelock._process._leases import ThreadLeases
    from fencelock._transactions._transaction import Transaction

type Identity = ThreadLeases | ref[Any]
"""A thread or a task. Greenlets need no id, as each begins with a new context."""


class Table[T](dict["ref[Transaction]", T]):
    """Maps open transactions to values, without keeping them alive. Any thread may use it."""

    _prune_at = 8

    def add(self, transaction: Transaction, value: T) -> None:
        """Sets a transaction's value. Now and then, it removes the transactions that have ended."""
        if len(self) >= self._prune_at:
            self._prune_at = 2 * len(self.find_open()) + Table._prune_at
        self[transaction.weak] = value

    def find_open(self) -> list[Transaction]:
        """Returns the open transactions, and removes the others."""
        found = []
        for weak in self.copy():
            if (one := weak()) is None or one.has_ended:
                self.pop(weak, None)
            else:
                found.append(one)
        return found

    def find_later(self: Table[int], time: float) -> list[Transaction]:
        """Returns the open transactions whose value is later than `time`."""
        return [one for one in self.find_open() if self.get(one.weak, 0) > time]


class Caller:
    """A thread or task that has created a session or connection, or has submitted a `PoolCall`.

    Attributes:
        transactions: Those of its sessions and connections, and those that its ended `PoolCall`s
            have left open.
        freed: The transactions that a plain thread has used while this caller held a lock, which
            they don't keep. Each has the name of that lock.
        has_spare_thread: Whether one of its calls runs outside a pool that was full.
    """

    has_spare_thread = False

    def __init__(self, identity: Identity) -> None:
        self.identity = identity
        self.transactions: Table[None] = Table()
        self.freed: Table[str] = Table()

    def done(self) -> bool:
        """Always False, as for a running task: this record is dropped when its context ends."""
        return False


class PoolCall:
    """A work item of a `ThreadPoolExecutor`.

    Attributes:
        submitter: The caller of `submit`.
        around: The submitter's `entered` at that time.
        given: The function and its arguments, until the call ends.
        used: The transactions that the call has used.
    """

    def __init__(self, given: tuple[object, ...]) -> None:
        self.submitter = register()
        self.around = entered.get()
        self.given = given
        self.used: Table[None] = Table()

    def done(self) -> bool:
        """Whether the call has ended. It is named like `asyncio.Task.done`, to stand in for it."""
        return not self.given

    def end(self) -> None:
        """Leaves the call's open transactions to its submitter."""
        self.given = ()
        for transaction in self.used.find_open():
            self.submitter.transactions.add(transaction, None)

    def find_submitters_transactions(self) -> list[Transaction]:
        """Returns the open transactions of the submitter, and of the threads that work for it."""
        around = find_entered_by(self.submitter.identity, self.around)
        return [*around, *self.submitter.transactions.find_open()]


class _Worker(threading.local):
    call: PoolCall | None = None
    task: Identity | None = None


worker = _Worker()
"""The `PoolCall` that this thread runs, or the task that awaits its call in anyio's pool.

It is no context variable, as `asyncio.to_thread` runs its function in another context.
"""

latest: ContextVar[Caller | None] = ContextVar("fencelock.caller", default=None)
"""The `Caller` last registered in this context. It may be that of a parent task or thread."""

type Entries = Sequence[tuple[object, ref[Transaction]]]

older: list[tuple[object, ref[Transaction]]] = []
"""The transactions whose driver the program had before the hooks attached.

Their users may be any thread, so every context begins with them. Usually there are none.
"""

entered: ContextVar[Entries] = ContextVar("fencelock.transactions", default=older)
"""The transactions that the current context has used, each with its user. They may have ended.

Both are needed. The context separates the requests that one thread of a pool serves. The user
separates a task or thread from its parent, whose context it has inherited.
"""


def identify(caller_id: CallerId | None = None) -> Identity:
    """Identifies the calling thread or task, or the task that this thread works for."""
    thread, task, _ = caller_id or current_caller()
    return task or worker.task or thread


def find_task(identity: Identity) -> Any:  # noqa: ANN401
    """Returns a caller's task of asyncio; None for a thread or a task of trio.

    trio always awaits its tasks, so they need no check of whether they have ended.
    """
    task = identity() if isinstance(identity, ref) else None
    return task if hasattr(task, "done") else None


def is_awaited(child: Any) -> bool:  # noqa: ANN401
    """Whether a task or pool's call has ended, or a task group of anyio will await it.

    Starlette's `call_next` runs the application in such a task, and returns before that commits.
    """
    states = getattr(sys.modules.get("anyio._backends._asyncio"), "_task_states", {})
    return child.done() or getattr(states.get(child), "parent_id", None) is not None


def find_own() -> Caller | None:
    """Returns the caller's record, if it has one."""
    last = latest.get()
    return last if last is not None and last.identity == identify() else None


def register() -> Caller:
    """Returns the caller's record. The first call in a context creates it."""
    if (own := find_own()) is None:
        own = Caller(identify())
        latest.set(own)
    return own


def enter(transaction: Transaction, user: object) -> None:
    """Records that the caller is inside a transaction. `Transaction.has_user` gets `user`."""
    if (entry := (user, transaction.weak)) not in (entries := entered.get()):
        entered.set((*_without_ended(entries), entry))


def _without_ended(entries: Entries) -> Entries:
    return tuple([entry for entry in entries if (one := entry[1]()) and not one.has_ended])


def find_entered_by(user: object, entries: Entries) -> list[Transaction]:
    """Returns the open transactions among `entries` that have this user."""
    return [one for each, weak in entries if each == user and (one := weak()) and not one.has_ended]


def find_entered() -> list[Transaction]:
    """Returns the open transactions that the caller is inside."""
    if not (entries := entered.get()):
        return []
    # Without ended entries, the caller's next acquire takes the fast path.
    if len(rest := _without_ended(entries)) < len(entries):
        older[:] = _without_ended(older)
        entered.set(rest)
    return [one for user, weak in rest if (one := weak()) and one.has_user(user)]


def find_inherited() -> list[Transaction]:
    """Returns the open transactions that the current context knows of, also by inheritance.

    They are those of the last caller that has used any in this context, and those of `latest`.
    Either may be the current caller, or a parent whose context it has inherited.
    """
    entries, creator = entered.get(), latest.get()
    used = find_entered_by(entries[-1][0], entries) if entries else []
    return used if creator is None else [*used, *creator.transactions.find_open()]
