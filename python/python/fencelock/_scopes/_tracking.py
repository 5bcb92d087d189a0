"""Tracks the scopes that hold a lock, to detect a caller that would wait for itself.

A scope is a `with` block, a decorated call, or the time that a `DistributedLock` is held by its
thread.
"""

from __future__ import annotations

import inspect
import sys
import threading
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any
from weakref import ref

from fencelock._process import _ending, _greenlets
from fencelock._process._leases import LockKey, ThreadLeases
from fencelock._scopes._entries import frame_info_of
from fencelock.errors import WouldDeadlockError, WouldDeadlockTimeoutError

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase
    from fencelock._scopes._held_sets import HeldSet


type CallerId = tuple[ThreadLeases, ref[object] | None, ref[object] | None]
"""Identifies a caller by thread, task and greenlet. None of the three is ever reused."""

_EXECUTOR_PACKAGES = {"anyio", "asgiref", "asyncio", "concurrent", "threading", "trio"}
"""Packages that run other code's functions on worker threads."""


class _ThisThread(threading.local):
    """The calling thread's part of the table of leases."""

    def __init__(self) -> None:
        self.leases = ThreadLeases()
        _ending.register_exit_hook()


this_thread = _ThisThread()

type Scope = tuple[CallerId, ref[LeaseBase] | ref[HeldSet], Scope | None]
"""A scope's caller, its lease or set, and the scope around it."""

_current_scope: ContextVar[Scope | None] = ContextVar("fencelock_inside", default=None)
"""The innermost scope of the current context.

Threads and tasks started inside a scope inherit it, but have another `CallerId`. Web frameworks
enter generators on a worker thread in a separate context, so that thread's next job is not inside
the scope. A scope ends with its lease, with the release of its set, or by `end_scope`.
"""


before_own_wait: dict[LockKey, Callable[[], object]] = {}
"""For the lock of each discarded `DistributedLock`, what to call before its thread waits for it."""


def begin_scope(lease: LeaseBase, caller_id: CallerId) -> None:
    """Records that the caller holds `lease` in a scope that only this caller will end."""
    thread, task, _ = caller_id
    if thread is not lease._thread:
        thread.add(lease)
    if task is not None:
        lease._task_thread, thread.has_task_scopes = thread, True
    _current_scope.set((caller_id, ref(lease), _innermost_open_scope()))


def begin_set_scope(held: HeldSet, caller_id: CallerId) -> None:
    """Like `begin_scope`, for a set. The whole set is one scope, which keeps lookups short."""
    thread, task, _ = caller_id
    by_lock: dict[LockKey, list[LeaseBase]] = {}
    for lease in held.leases:
        by_lock.setdefault(lease._lock._key, []).append(lease)
        if thread is not lease._thread:
            thread.add(lease)
        if task is not None:
            lease._task_thread, thread.has_task_scopes = thread, True
    held.by_lock = by_lock
    _current_scope.set((caller_id, ref(held), _innermost_open_scope()))


def _innermost_open_scope() -> Scope | None:
    scope = _current_scope.get()
    while scope is not None and ((held := scope[1]()) is None or not held._is_in_use()):
        scope = scope[2]
    return scope


def end_scope(lease: LeaseBase) -> None:
    """Ends the innermost scope of a lease that stays held, if the current context has one."""
    inner, scope = [], _current_scope.get()
    while scope is not None and scope[1]() is not lease:
        inner.append(scope)
        scope = scope[2]
    if scope is not None:
        outer = scope[2]
        for caller_id, weak, _ in reversed(inner):
            outer = caller_id, weak, outer
        _current_scope.set(outer)


def enclosing_leases(key: LockKey | None = None) -> Iterator[LeaseBase]:
    """Yields the held leases of the scopes around the caller, of one lock or of all."""
    scope = _current_scope.get()
    while scope is not None:
        caller_id, weak, scope = scope
        if (held := weak()) is not None:
            for lease in held._leases_of(key):
                if lease.is_held() and caller_id == current_caller():
                    yield lease


def deadlock_error(message: str, key: LockKey, *, has_timeout: bool) -> WouldDeadlockError:
    """Builds the error for a caller that would wait for itself, with or without a timeout."""
    error_class = WouldDeadlockTimeoutError if has_timeout else WouldDeadlockError
    return error_class(f"lock {key[2]!r}: {message}", lock=key[2])


def check_not_nested(key: LockKey, *, has_timeout: bool) -> None:
    """Checks that the caller is not inside a scope that holds the lock.

    Raises:
        WouldDeadlockError: The caller would wait for itself.
    """
    # Look at the scopes only if needed, as there may be many.
    if not this_thread.leases.has_held(key):
        return
    if (give_up_lease := before_own_wait.get(key)) is not None:
        give_up_lease()
    for lease in enclosing_leases(key):
        if lease._is_held_indefinitely() and not _can_end_elsewhere(lease):
            reads = lease._lock.shared
            writer = " (another client waits to write, and comes first)" if reads else ""
            raise deadlock_error(
                "this thread, task or greenlet holds it in an outer scope, and would wait for "
                f"itself{writer}; acquire it only once, or leave the outer scope first",
                key,
                has_timeout=has_timeout,
            )


def check_holder_not_blocked(key: LockKey, *, has_timeout: bool) -> None:
    """Checks that a blocking wait would not stall the event loop of the lock's holder.

    Raises:
        WouldDeadlockError: A task of this thread holds the lock, and could never release it.
    """
    thread = this_thread.leases
    if thread.has_task_scopes and thread.has_held(
        key, lambda one: one._task_thread is thread and one._is_held_indefinitely()
    ):
        raise deadlock_error(
            "another task of this thread's event loop holds it, and can't release it while this "
            "call blocks the loop; use `fencelock.aio` in `async def`",
            key,
            has_timeout=has_timeout,
        )


def _can_end_elsewhere(lease: LeaseBase) -> bool:
    """Whether another caller can end the scope of a lease.

    This is true in a suspended generator, and for a scope that a worker thread entered on behalf of
    other code, as with `sync_to_async(lock.__enter__)`.
    """
    entry = lease._lock._entries.get(id(lease))
    if entry is None:
        return False
    entered = frame_info_of(entry)
    if entered.package in _EXECUTOR_PACKAGES:
        return True
    return bool(entered.flags & inspect.CO_GENERATOR) and not entered.is_on_stack()


def current_caller(task: object = None) -> CallerId:
    """Identifies the caller. Pass the task if it is known, as looking it up is slow."""
    modules = sys.modules
    if task is None and "asyncio" in modules and _is_in_asyncio():
        task = modules["asyncio"].current_task()
    if task is None and "trio" in modules:
        task = trio_task()
    has_hub = "gevent.hub" in modules or "eventlet.hubs" in modules
    greenlet = _greenlets.current_greenlet() if has_hub else None
    return (
        this_thread.leases,
        None if task is None else ref(task),
        None if greenlet is None else ref(greenlet),
    )


def is_in_event_loop() -> bool:
    """Whether an event loop of asyncio or trio runs the caller."""
    return _is_in_asyncio() or ("trio" in sys.modules and trio_task() is not None)


def trio_task() -> object:
    """Returns the running trio task; None outside trio. This never imports trio."""
    trio: Any = getattr(sys.modules.get("trio"), "lowlevel", None)
    in_task = getattr(trio, "in_trio_task", None)
    return trio.current_task() if in_task is not None and in_task() else None


def _is_in_asyncio() -> bool:
    # This does not import asyncio into programs that don't use it.
    running_loop = getattr(sys.modules.get("asyncio"), "_get_running_loop", None)
    return running_loop is not None and running_loop() is not None
