"""The scopes that hold a lock, so that no caller waits for itself.

A scope is a `with` block, a decorated call, or the time that a `DistributedLock` is held by its
thread. This module uses no mutex, which a forked child could inherit locked.
"""

from __future__ import annotations

import contextlib
import inspect
import itertools
import sys
import threading
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType
from typing import TYPE_CHECKING, Any, Generic, Protocol, TypeAlias, TypeVar
from weakref import ref

from fencelock import _ending, _green
from fencelock.errors import NotHeldError, WouldDeadlockError, WouldDeadlockTimeoutError

if TYPE_CHECKING:
    from fencelock._shared import LeaseBase


class Holding(Protocol):
    """The leases of a `with` block."""

    def is_held(self) -> bool:
        """Whether they are still held."""


Held = TypeVar("Held", bound=Holding)
Entry: TypeAlias = "tuple[FrameType | None, Held, Origin | None]"
"""The frame that entered, its leases, and without the GIL its origin."""
Key: TypeAlias = tuple[str, str, str]
"""A lock's server, prefix and name: the same for all objects of one lock."""
Place: TypeAlias = "tuple[int, ref[object] | None, ref[object] | None]"
"""A thread's number, its task and its greenlet. None of them is ever used again."""


class Origin:
    """The facts about the frame of a `with` statement.

    Without the GIL, only the frame's own thread may read them, so it does that when it enters.
    """

    __slots__ = ("frame", "is_generator", "module", "owner")

    def __init__(self, entering: FrameType | None, *, with_owner: bool = True) -> None:
        self.frame = frame = statement(entering)
        self.module = None if frame is None else frame.f_globals.get("__name__")
        self.is_generator = frame is not None and frame.f_code.co_flags & inspect.CO_GENERATOR != 0
        self.owner = _owner(frame) if with_owner else None


class Entries(Generic[Held]):
    """The leases of the `with` blocks of one `Lock` object.

    A `with` statement enters and leaves from the same frame, also in a generator that goes on in
    another thread. So the frame identifies the lease that ends, and thread and task don't.

    Attributes:
        inside: The leases and the frames that entered, in that order.
    """

    __slots__ = ("_name", "inside")

    def __init__(self, name: str) -> None:
        self._name = name
        self.inside: list[Entry[Held]] = []

    def entry(self) -> Entry[Held]:
        """Finds the entry of the caller's caller. Remove it when its lease is released.

        Raises:
            NotHeldError: There is no entry, or the right one can't be found.
        """
        inside = self.inside
        if len(inside) > 1:
            return self._entry_of(sys._getframe(1).f_back)
        try:
            return inside[0]
        except IndexError:
            raise NotHeldError(
                f"lock {self._name!r}: it is not held by a `with`; enter before you leave",
                lock=self._name,
            ) from None

    def end(self, entry: Entry[Held]) -> None:
        """Removes an entry, unless it is gone already."""
        try:
            self.inside.remove(entry)
        except ValueError:
            pass

    def _entry_of(self, frame: FrameType | None) -> Entry[Held]:
        entries, ours = self.inside[::-1], statement(frame)
        for entry in entries:
            if ours is not None and (entry[2].frame if entry[2] else statement(entry[0])) is ours:
                return entry
        # The program may have a class that enters and leaves in two methods.
        caller = _owner(ours)
        of_caller = [entry for entry in entries if (entry[2] or Origin(entry[0])).owner is caller]
        if caller is not None and len(of_caller) == 1:
            return of_caller[0]
        for entry in entries:
            # Ending a lost lease releases no lock. The last caller to leave ends the held one.
            if not entry[1].is_held():
                return entry
        raise NotHeldError(
            f"lock {self._name!r}: {len(entries)} callers hold it, and it is unclear which of them "
            "leaves; use a `with` statement, or `acquire()` and the lease's `release()`",
            lock=self._name,
        )


def statement(frame: FrameType | None) -> FrameType | None:
    """Finds the frame of the `with` statement, behind an `ExitStack` or a class of the program."""
    while frame is not None and (
        frame.f_globals is _CONTEXTLIB or frame.f_code.co_name in _PASSING_ON
    ):
        frame = frame.f_back
    return frame


def _owner(frame: FrameType | None) -> object:
    """Returns the object whose method runs in a frame; None for other functions."""
    return None if frame is None else frame.f_locals.get("self")


_CONTEXTLIB = vars(contextlib)
_PASSING_ON = {"__enter__", "__exit__", "__aenter__", "__aexit__"}
_RUNNING_OTHERS = {"anyio", "asgiref", "asyncio", "concurrent", "threading", "trio"}
"""Packages that run functions of other code on threads."""


class _Thread(threading.local):
    """The calling thread's number. The system's own numbers are soon used again."""

    numbers = itertools.count()

    def __init__(self) -> None:
        self.number = next(self.numbers)
        _ending.watch()


this_thread = _Thread()


Scope: TypeAlias = "tuple[Key, Place, ref[LeaseBase], Scope | None]"
"""One scope that holds a lock: the lock, the caller's place, the lease, and the outer scope."""

_inside: ContextVar[Scope | None] = ContextVar("fencelock_inside", default=None)
"""The innermost scope. Threads and tasks that begin inside also have it, but with another place.
Web frameworks enter generators on a thread for other code, in a separate context. That thread's
next work is therefore not inside. A scope ends with its lease."""


innermost = _inside.get
"""Returns the innermost scope of the caller's context, which may have ended; None without one."""

in_tasks: dict[Key, tuple[Place, ref[LeaseBase]]] = {}
"""The scopes of tasks. None of them ends while a call blocks the thread of their loop."""


def begin_scope(lease: LeaseBase, place: Place) -> None:
    """Begins a scope that only the caller ends."""
    key, lease_ref = lease._lock._key, ref(lease)
    if place[1] is not None:
        in_tasks[key] = place, lease_ref
    outer = _inside.get()
    while outer is not None and ((held := outer[2]()) is None or not held.is_held()):
        outer = outer[3]
    _inside.set((key, place, lease_ref, outer))


def end_scope(lease: LeaseBase) -> None:
    """Removes the scope of a task, before its lease is released."""
    key = lease._lock._key
    held = in_tasks.get(key)
    if held is not None and held[1]() is lease:
        in_tasks.pop(key, None)


def would_deadlock(message: str, key: Key, *, limited: bool) -> WouldDeadlockError:
    """Makes the error for a caller that would wait for itself, with or without a time limit."""
    kind = WouldDeadlockTimeoutError if limited else WouldDeadlockError
    return kind(f"lock {key[2]!r}: {message}", lock=key[2])


def refuse_inner(key: Key, *, limited: bool) -> None:
    """Refuses a wait if the caller is inside a scope that holds the lock.

    Raises:
        WouldDeadlockError: The caller would wait for itself.
    """
    scope = _inside.get()
    while scope is not None:
        lease = scope[2]()
        inside = scope[0] == key and scope[1] == here() and _waits_for_its_end(lease)
        if inside and not _others_may_end(lease):
            reads = lease is not None and lease._lock.shared
            writer = " (another client waits to write, and comes first)" if reads else ""
            raise would_deadlock(
                "this thread, task or greenlet holds it in an outer scope, and would wait for "
                f"itself{writer}; acquire it only once, or leave the outer scope first",
                key,
                limited=limited,
            )
        scope = scope[3]


def refuse_to_block_holder(key: Key, *, limited: bool) -> None:
    """Refuses a wait that would block the event loop of the lock's holder.

    Raises:
        WouldDeadlockError: A task of this thread holds the lock, and could never release it.
    """
    held, thread = in_tasks.get(key), this_thread.number
    if held is None or held[0][0] != thread:
        return
    if _waits_for_its_end(held[1]()):
        raise would_deadlock(
            "another task of this thread's event loop holds it, and can't release it while this "
            "call blocks the loop; use `fencelock.aio` in `async def`",
            key,
            limited=limited,
        )


def surrounding() -> Iterator[LeaseBase]:
    """Yields the held leases of the scopes around the caller, the innermost first."""
    scope = _inside.get()
    while scope is not None:
        lease = scope[2]()
        if lease is not None and lease.is_held() and scope[1] == here():
            yield lease
        scope = scope[3]


def _others_may_end(lease: LeaseBase | None) -> bool:
    """Whether another caller can end the scope of a lease.

    That is so for a paused generator. It is also so for a scope that was entered by a single call
    on a thread for other code, as by `sync_to_async(lock.__enter__)`.
    """
    entries = [] if lease is None else lease._lock._entries.inside.copy()
    entry = next((entry for entry in entries if entry[1] is lease), None)
    if entry is None:
        return False
    entered = entry[2] or Origin(entry[0], with_owner=False)
    if str(entered.module).partition(".")[0] in _RUNNING_OTHERS:
        return True
    if not entered.is_generator:
        return False
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame is not entered.frame:
        frame = frame.f_back
    return frame is None


def _waits_for_its_end(lease: LeaseBase | None) -> bool:
    """Whether the lock stays taken until the scope ends. Some leases end by themselves."""
    if lease is None or not lease._lock._renew or lease._lock._max_hold is not None:
        return False
    return lease.is_held()


def here(task: object = None) -> Place:
    """Returns the caller's place. Pass the task if it is known, as the search is slow."""
    modules = sys.modules
    if task is None and "asyncio" in modules and _in_asyncio():
        task = modules["asyncio"].current_task()
    if task is None and "trio" in modules:
        task = trio_task()
    greenlet = _green.greenlet() if "greenlet" in modules else None
    return (
        this_thread.number,
        None if task is None else ref(task),
        None if greenlet is None else ref(greenlet),
    )


def in_event_loop() -> bool:
    """Whether an event loop of asyncio or trio runs the caller."""
    return _in_asyncio() or trio_task() is not None


def trio_task() -> object:
    """Returns the task of trio that runs the caller; None outside trio, which is not imported."""
    trio: Any = getattr(sys.modules.get("trio"), "lowlevel", None)
    in_task = getattr(trio, "in_trio_task", None)
    return trio.current_task() if in_task is not None and in_task() else None


def _in_asyncio() -> bool:
    # This does not import asyncio into programs that don't use it.
    running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
    return running_loop is not None and running_loop() is not None


def in_signal_handler() -> bool:
    """Whether a signal handler is running: its argument is the frame that it interrupts."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_back is not None:
        for value in list(frame.f_locals.values()):
            # `def stop(signum, frame)`, or `lambda *_: ...`
            given = value[1] if type(value) is tuple and len(value) == 2 else value
            if given is frame.f_back:
                return True
        frame = frame.f_back
    return False
