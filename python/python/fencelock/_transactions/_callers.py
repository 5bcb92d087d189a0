"""Identifies the callers that use SQLAlchemy, and relates them to the creator of a session.

A session may be used by others than its creator. A thread may have no context of the creator, so
the session itself leads back. A task that ends leaves its kept locks to the creator's other tasks.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, TypeAlias
from weakref import WeakKeyDictionary, ref

from fencelock import _native
from fencelock._scopes._tracking import current_caller
from fencelock._transactions import _waiters

if TYPE_CHECKING:
    from fencelock._process._leases import LockKey
    from fencelock._transactions._kept import Transaction

Identity: TypeAlias = "tuple[int, object, ref[Any] | None]"
"""The process, the thread and the task. Greenlets need no id, as each begins with a new context."""

_LocksByTransaction: TypeAlias = "WeakKeyDictionary[Transaction, set[LockKey]]"

_substitution: ContextVar[tuple[Identity, Identity] | None] = ContextVar(
    "fencelock.substitution", default=None
)
"""A worker thread, and the task that it acts for."""


def identify_caller() -> Identity:
    """Identifies the calling thread or task, or the task that this thread acts for."""
    thread, task, _ = current_caller()
    actual, substitution = (_native.fork_generation(), thread, task), _substitution.get()
    return substitution[1] if substitution and substitution[0] == actual else actual


def act_for(identity: Identity) -> None:
    """Makes this thread count as another caller, in the current context."""
    _substitution.set(None)
    _substitution.set((identify_caller(), identity))


def find_task() -> Any:  # noqa: ANN401
    """Returns the caller's task of asyncio, or None. trio's have no `done`, as each is awaited."""
    weak = identify_caller()[2]
    task = None if weak is None else weak()
    return task if hasattr(task, "done") else None


class Caller:
    """A thread or task that has created a session or connection, or has left a lock to one.

    Attributes:
        ancestors: The callers whose context this one has inherited.
        in_threads: The transactions of this caller's sessions that other threads have used.
        kept: The locks that this task has released in the transactions of its ancestors' sessions.
        is_end_watched: Whether the task's end calls `leave_locks`.
        left: The locks that ended tasks have released in the transactions of this one's sessions.
    """

    def __init__(self, identity: Identity, ancestors: list[Caller]) -> None:
        self.identity = identity
        self.ancestors = [ref(one) for one in ancestors]
        self.in_threads: WeakKeyDictionary[Transaction, None] = WeakKeyDictionary()
        self.kept: _LocksByTransaction = WeakKeyDictionary()
        self.is_end_watched = False
        self.left: _LocksByTransaction = WeakKeyDictionary()

    def leave_locks(self, _task: object) -> None:
        """Passes the kept locks on, as the task has ended before their transactions."""
        for transaction in _find_open(self.kept):
            if (creator := transaction.creator) is not None:
                creator.left.setdefault(transaction, set()).update(self.kept[transaction])
                for key in self.kept[transaction]:
                    _waiters.offer(key)


latest: ContextVar[Caller | None] = ContextVar("fencelock.caller", default=None)
"""The record of the caller, or else that of its nearest ancestor with one."""


def _find_open(table: WeakKeyDictionary[Transaction, Any]) -> Iterator[Transaction]:
    # `keyrefs` makes a copy in one step, as another thread may add a transaction.
    return (one for weak in table.keyrefs() if (one := weak()) is not None and not one.has_ended)


def find_lineage() -> list[Caller]:
    """Returns the records of the caller and its ancestors."""
    if (last := latest.get()) is None:
        return []
    return [last, *(one for weak in last.ancestors if (one := weak()) is not None)]


def _find_own() -> Caller | None:
    last = latest.get()
    return last if last is not None and last.identity == identify_caller() else None


def register() -> Caller:
    """Returns the caller's record. The first call in a context creates it."""
    if (own := _find_own()) is None:
        own = Caller(identify_caller(), find_lineage())
        latest.set(own)
    return own


def note_use(transaction: Transaction) -> None:
    """Tells a session's creator that another thread uses its transaction."""
    creator = transaction.creator
    if creator is not None and creator is not _find_own() and identify_caller()[2] is None:
        creator.in_threads[transaction] = None


def find_in_threads() -> list[Transaction]:
    """Returns the open transactions of the caller's sessions that other threads have used."""
    own = _find_own()
    return list(_find_open(own.in_threads)) if own is not None and own.in_threads else []


def note_kept(transaction: Transaction, key: LockKey) -> None:
    """Notes that the caller has released a lock, which this transaction keeps."""
    creator = transaction.creator
    if creator is None or creator is _find_own() or (task := find_task()) is None:
        return
    if not (own := register()).is_end_watched:
        own.is_end_watched = True
        task.add_done_callback(own.leave_locks)
    own.kept.setdefault(transaction, set()).add(key)


def find_left(lineage: list[Caller], key: LockKey) -> list[Transaction]:
    """Returns the transactions of these callers' sessions in which an ended task left a lock."""
    return [
        transaction
        for caller in lineage
        if caller.left
        for transaction in _find_open(caller.left)
        if key in caller.left[transaction]
    ]
