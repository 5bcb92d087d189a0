"""Identifies the callers that use SQLAlchemy, and relates them to the creator of a session.

Other threads may use a session without inheriting its creator's context, so the session records its
creator. Likewise, a call in a thread pool records its submitter.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary, ref

from fencelock import _native
from fencelock._scopes._tracking import current_caller

if TYPE_CHECKING:
    from fencelock._transactions._kept import Transaction

type Identity = tuple[int, object, ref[Any] | None]
"""A caller's fork generation, thread and task.

Greenlets need no id, as each begins with a new context.
"""

_substitution: ContextVar[tuple[Identity, Identity] | None] = ContextVar(
    "fencelock.substitution", default=None
)
"""The identity of a worker thread, and that of the task which `act_for` makes it count as."""


def identify_caller() -> Identity:
    """Identifies the calling thread or task, or the task that this thread acts for."""
    thread, task, _ = current_caller()
    actual, substitution = (_native.fork_generation(), thread, task), _substitution.get()
    return substitution[1] if substitution and substitution[0] == actual else actual


def act_for(identity: Identity) -> None:
    """Makes this thread count as another caller, in the current context."""
    _substitution.set(None)
    _substitution.set((identify_caller(), identity))


def find_task(identity: Identity | None = None) -> Any:  # noqa: ANN401
    """Returns a caller's task of asyncio; None for a thread or a task of trio.

    trio always awaits its tasks, so they need no check of whether they have ended.
    """
    weak = (identity or identify_caller())[2]
    task = None if weak is None else weak()
    return task if hasattr(task, "done") else None


class Caller:
    """A thread or task that has created a session or connection, or has submitted a `PoolCall`.

    Attributes:
        in_threads: The transactions that other threads have used for this caller: those of its
            sessions, and those that its ended `PoolCall`s have left open.
        created: The transactions of its sessions and connections.
    """

    def __init__(self, identity: Identity) -> None:
        self.identity = identity
        self.in_threads: WeakKeyDictionary[Transaction, None] = WeakKeyDictionary()
        self.created: WeakKeyDictionary[Transaction, None] = WeakKeyDictionary()

    def done(self) -> bool:
        """Always False, as for a running task: this record is dropped when its context ends."""
        return False


class PoolCall:
    """A work item of a `ThreadPoolExecutor`.

    Attributes:
        submitter: The caller of `submit`.
        around: The transactions that the submitter had used at that time.
        given: The function and its arguments, until the call ends.
        used: The transactions that the call has used.
    """

    def __init__(self, around: list[ref[Any]], given: tuple[object, ...]) -> None:
        self.submitter = register()
        self.around = around
        self.given = given
        self.used: WeakKeyDictionary[Transaction, None] = WeakKeyDictionary()

    def done(self) -> bool:
        """Whether the call has ended. It is named like `asyncio.Task.done`, to stand in for it."""
        return not self.given

    def end(self) -> None:
        """Leaves the call's open transactions to its submitter."""
        self.given = ()
        for transaction in _find_open(self.used):
            self.submitter.in_threads[transaction] = None

    def find_submitters_transactions(self) -> list[Transaction]:
        """Returns the open transactions of the submitter, and of the threads that work for it."""
        around = (one for weak in self.around if (one := weak()) and not one.has_ended)
        return [*around, *_find_open(self.submitter.in_threads)]


class _PoolThread(threading.local):
    call: PoolCall | None = None


pool_thread = _PoolThread()
"""The `PoolCall` that this thread runs.

It is no context variable, as `asyncio.to_thread` runs its function in another context.
"""

latest: ContextVar[Caller | None] = ContextVar("fencelock.caller", default=None)
"""The `Caller` last registered in this context. It may be that of a parent task or thread."""

used_in_context: ContextVar[tuple[tuple[object, ref[Transaction]], ...]] = ContextVar(
    "fencelock.sqlalchemy", default=()
)
"""The transactions that the current context has used, each with its caller.

Both are needed. The context separates the requests that one thread of a pool serves. The caller
separates a task or thread from its parent, whose context it has inherited.
"""


def _find_open(table: WeakKeyDictionary[Transaction, None]) -> Iterator[Transaction]:
    # `keyrefs` makes a copy in one step, as another thread may add a transaction.
    return (one for weak in table.keyrefs() if (one := weak()) is not None and not one.has_ended)


def find_own() -> Caller | None:
    """Returns the caller's record, if it has one."""
    last = latest.get()
    return last if last is not None and last.identity == identify_caller() else None


def register() -> Caller:
    """Returns the caller's record. The first call in a context creates it."""
    if (own := find_own()) is None:
        own = Caller(identify_caller())
        latest.set(own)
    return own


def note_use(transaction: Transaction) -> None:
    """Records that this thread has used a transaction, for the callers that it works for.

    Those are the creator of the session, and the submitter of the running `PoolCall`. A task's use
    is not recorded.
    """
    if identify_caller()[2] is not None:
        return
    if (call := pool_thread.call) is not None:
        call.used[transaction] = None
    if (creator := transaction.creator) is not None and creator is not find_own():
        creator.in_threads[transaction] = None


def find_inherited() -> list[Transaction]:
    """Returns the open transactions that the current context knows of, also by inheritance.

    They are those used by the last caller that has used any in this context, and those of the
    sessions and connections created by `latest`. Either may be the current caller, or a parent
    whose context it has inherited.
    """
    used, creator = used_in_context.get(), latest.get()
    found = [one for user, weak in used if user == used[-1][0] and (one := weak())]
    created = () if creator is None else _find_open(creator.created)
    return [*(one for one in found if not one.has_ended), *created]


def find_in_threads() -> list[Transaction]:
    """Returns the open transactions that other threads have used for the caller."""
    own = find_own()
    return list(_find_open(own.in_threads)) if own is not None and own.in_threads else []
