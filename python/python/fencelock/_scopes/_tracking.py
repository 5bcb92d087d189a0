"""Tracks the scopes that hold a lock, to detect a caller that would wait for itself.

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

from fencelock._process import _ending, _greenlets
from fencelock.errors import NotHeldError, WouldDeadlockError, WouldDeadlockTimeoutError

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase


class SupportsIsHeld(Protocol):
    """What a `with` block holds: one lease or several."""

    def is_held(self) -> bool:
        """Whether the block's leases are still held."""


HeldT = TypeVar("HeldT", bound=SupportsIsHeld)
Entry: TypeAlias = "tuple[FrameType | None, HeldT, FrameInfo | None]"
"""An open `with` block: the entering frame, its leases, and its `FrameInfo` if there is no GIL."""
LockKey: TypeAlias = tuple[str, str, str]
"""A lock's server, prefix and name: the same for all objects of one lock."""
CallerId: TypeAlias = "tuple[int, ref[object] | None, ref[object] | None]"
"""Identifies a caller by thread number, task and greenlet. None of the three is ever reused."""


class FrameInfo:
    """A snapshot of the frame of a `with` statement.

    Without the GIL, only a frame's own thread may read it, so that thread takes the snapshot when
    it enters the block.
    """

    __slots__ = ("frame", "is_generator", "module", "owner")

    def __init__(self, entering: FrameType | None, *, with_owner: bool = True) -> None:
        self.frame = frame = find_with_frame(entering)
        self.module = None if frame is None else frame.f_globals.get("__name__")
        self.is_generator = frame is not None and frame.f_code.co_flags & inspect.CO_GENERATOR != 0
        self.owner = _frame_self(frame) if with_owner else None


class Entries(Generic[HeldT]):
    """The open `with` blocks of one lock object.

    A `with` statement enters and exits in the same frame, even in a generator that resumes in
    another thread. So the frame, not the thread or task, identifies the lease to release.

    Attributes:
        inside: The entries of the open blocks, oldest first. The extension reads this list too.
    """

    __slots__ = ("_name", "inside")

    def __init__(self, name: str) -> None:
        self._name = name
        self.inside: list[Entry[HeldT]] = []

    def find_exiting(self) -> Entry[HeldT]:
        """Finds the entry of the block that is exiting. Call this directly from `__exit__`.

        Raises:
            NotHeldError: There is no entry, or the right one can't be found.
        """
        inside = self.inside
        if len(inside) > 1:
            return self._find_by_frame(sys._getframe(1).f_back)
        try:
            return inside[0]
        except IndexError:
            raise NotHeldError(
                f"lock {self._name!r}: it is not held by a `with`; enter before you leave",
                lock=self._name,
            ) from None

    def remove(self, entry: Entry[HeldT]) -> None:
        """Removes an entry, unless it is gone already."""
        try:
            self.inside.remove(entry)
        except ValueError:
            pass

    def _find_by_frame(self, frame: FrameType | None) -> Entry[HeldT]:
        entries, with_frame = self.inside[::-1], find_with_frame(frame)
        for entry in entries:
            if (
                with_frame is not None
                and (entry[2].frame if entry[2] else find_with_frame(entry[0])) is with_frame
            ):
                return entry
        # A wrapper class of the program may enter and exit the lock in two different methods, and
        # so in two frames. Match those frames by their `self`.
        caller = _frame_self(with_frame)
        of_caller = [
            entry for entry in entries if (entry[2] or FrameInfo(entry[0])).owner is caller
        ]
        if caller is not None and len(of_caller) == 1:
            return of_caller[0]
        for entry in entries:
            # The block can't be identified, but choosing a lost lease is safe, as that releases no
            # lock. The block that exits last gets the held lease.
            if not entry[1].is_held():
                return entry
        raise NotHeldError(
            f"lock {self._name!r}: {len(entries)} callers hold it, and it is unclear which of them "
            "leaves; use a `with` statement, or `acquire()` and the lease's `release()`",
            lock=self._name,
        )


def find_with_frame(frame: FrameType | None) -> FrameType | None:
    """Finds the frame of the `with` statement, skipping `ExitStack` and wrapper classes."""
    while frame is not None and (
        frame.f_globals is _CONTEXTLIB_GLOBALS or frame.f_code.co_name in _CONTEXT_MANAGER_METHODS
    ):
        frame = frame.f_back
    return frame


def _frame_self(frame: FrameType | None) -> object:
    """Returns the object whose method runs in a frame; None for other functions."""
    return None if frame is None else frame.f_locals.get("self")


_CONTEXTLIB_GLOBALS = vars(contextlib)
_CONTEXT_MANAGER_METHODS = {"__enter__", "__exit__", "__aenter__", "__aexit__"}
_EXECUTOR_PACKAGES = {"anyio", "asgiref", "asyncio", "concurrent", "threading", "trio"}
"""Packages that run other code's functions on worker threads."""


class _ThreadNumber(threading.local):
    """A unique number for the calling thread. The system's thread ids are soon reused."""

    numbers = itertools.count()

    def __init__(self) -> None:
        self.number = next(self.numbers)
        _ending.register_exit_hook()


this_thread = _ThreadNumber()


Scope: TypeAlias = "tuple[LockKey, CallerId, ref[LeaseBase], Scope | None]"
"""A node in a linked list of scopes: the lock, the caller, the lease, and the enclosing scope."""

_current_scope: ContextVar[Scope | None] = ContextVar("fencelock_inside", default=None)
"""The innermost scope of the current context.

Threads and tasks started inside a scope inherit it, but have another `CallerId`. Web frameworks
enter generators on a worker thread in a separate context, so that thread's next job is not inside
the scope. A scope ends with its lease.
"""


innermost_scope = _current_scope.get
"""Returns the innermost scope of the caller's context, which may have ended; None without one."""

task_scopes: dict[LockKey, tuple[CallerId, ref[LeaseBase]]] = {}
"""The scopes that tasks have entered. A call that blocks a task's thread keeps its scope open."""


def begin_scope(lease: LeaseBase, caller_id: CallerId) -> None:
    """Records that the caller holds `lease` in a scope that only this caller will end."""
    key, lease_ref = lease._lock._key, ref(lease)
    if caller_id[1] is not None:
        task_scopes[key] = caller_id, lease_ref
    outer = _current_scope.get()
    while outer is not None and ((held := outer[2]()) is None or not held.is_held()):
        outer = outer[3]
    _current_scope.set((key, caller_id, lease_ref, outer))


def end_scope(lease: LeaseBase) -> None:
    """Removes a lease from `task_scopes`. Call this before releasing the lease."""
    key = lease._lock._key
    held = task_scopes.get(key)
    if held is not None and held[1]() is lease:
        task_scopes.pop(key, None)


def deadlock_error(message: str, key: LockKey, *, has_timeout: bool) -> WouldDeadlockError:
    """Builds the error for a caller that would wait for itself, with or without a timeout."""
    error_class = WouldDeadlockTimeoutError if has_timeout else WouldDeadlockError
    return error_class(f"lock {key[2]!r}: {message}", lock=key[2])


def check_not_nested(key: LockKey, *, has_timeout: bool) -> None:
    """Checks that the caller is not inside a scope that holds the lock.

    Raises:
        WouldDeadlockError: The caller would wait for itself.
    """
    scope = _current_scope.get()
    while scope is not None:
        lease = scope[2]()
        inside = scope[0] == key and scope[1] == current_caller() and _is_held_indefinitely(lease)
        if inside and not _can_end_elsewhere(lease):
            reads = lease is not None and lease._lock.shared
            writer = " (another client waits to write, and comes first)" if reads else ""
            raise deadlock_error(
                "this thread, task or greenlet holds it in an outer scope, and would wait for "
                f"itself{writer}; acquire it only once, or leave the outer scope first",
                key,
                has_timeout=has_timeout,
            )
        scope = scope[3]


def check_holder_not_blocked(key: LockKey, *, has_timeout: bool) -> None:
    """Checks that a blocking wait would not stall the event loop of the lock's holder.

    Raises:
        WouldDeadlockError: A task of this thread holds the lock, and could never release it.
    """
    held, thread = task_scopes.get(key), this_thread.number
    if held is None or held[0][0] != thread:
        return
    if _is_held_indefinitely(held[1]()):
        raise deadlock_error(
            "another task of this thread's event loop holds it, and can't release it while this "
            "call blocks the loop; use `fencelock.aio` in `async def`",
            key,
            has_timeout=has_timeout,
        )


def enclosing_leases() -> Iterator[LeaseBase]:
    """Yields the held leases of the scopes around the caller, the innermost first."""
    scope = _current_scope.get()
    while scope is not None:
        lease = scope[2]()
        if lease is not None and lease.is_held() and scope[1] == current_caller():
            yield lease
        scope = scope[3]


def _can_end_elsewhere(lease: LeaseBase | None) -> bool:
    """Whether another caller can end the scope of a lease.

    This is true in a suspended generator, and for a scope that a worker thread entered on behalf of
    other code, as with `sync_to_async(lock.__enter__)`.
    """
    entries = [] if lease is None else lease._lock._entries.inside.copy()
    entry = next((entry for entry in entries if entry[1] is lease), None)
    if entry is None:
        return False
    entered = entry[2] or FrameInfo(entry[0], with_owner=False)
    if str(entered.module).partition(".")[0] in _EXECUTOR_PACKAGES:
        return True
    if not entered.is_generator:
        return False
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame is not entered.frame:
        frame = frame.f_back
    return frame is None


def _is_held_indefinitely(lease: LeaseBase | None) -> bool:
    """Whether the lease is held and won't expire by itself: it is renewed, without `max_hold`."""
    if lease is None or not lease._lock.renew or lease._lock.max_hold is not None:
        return False
    return lease.is_held()


def current_caller(task: object = None) -> CallerId:
    """Identifies the caller. Pass the task if it is known, as looking it up is slow."""
    modules = sys.modules
    if task is None and "asyncio" in modules and _is_in_asyncio():
        task = modules["asyncio"].current_task()
    if task is None and "trio" in modules:
        task = trio_task()
    greenlet = _greenlets.current_greenlet() if "greenlet" in modules else None
    return (
        this_thread.number,
        None if task is None else ref(task),
        None if greenlet is None else ref(greenlet),
    )


def is_in_event_loop() -> bool:
    """Whether an event loop of asyncio or trio runs the caller."""
    return _is_in_asyncio() or trio_task() is not None


def trio_task() -> object:
    """Returns the running trio task; None outside trio. This never imports trio."""
    trio: Any = getattr(sys.modules.get("trio"), "lowlevel", None)
    in_task = getattr(trio, "in_trio_task", None)
    return trio.current_task() if in_task is not None and in_task() else None


def _is_in_asyncio() -> bool:
    # This does not import asyncio into programs that don't use it.
    running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
    return running_loop is not None and running_loop() is not None


def is_in_signal_handler() -> bool:
    """Whether a signal handler is on the stack: a frame whose argument is its parent frame."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_back is not None:
        for value in list(frame.f_locals.values()):
            # Handles both `def stop(signum, frame)` and `lambda *args: ...`.
            given = value[1] if type(value) is tuple and len(value) == 2 else value
            if given is frame.f_back:
                return True
        frame = frame.f_back
    return False
