"""Tells the engine when the work has ended that acquired a lease, if the program has discarded it.

A lease's *work* is the task, request, greenlet or thread that called `acquire`. A discarded lease
stays renewed until then, as its work may go on under the lock. The engine decides the rest.
"""

from __future__ import annotations

import gc
import threading
import time
from contextlib import suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Final, Protocol
from weakref import ref

from fencelock import _native
from fencelock._process import _greenlets
from fencelock._scopes._tracking import CallerId, current_caller, this_thread

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase

type Work = ref[object]
"""Refers to a task or a greenlet, or to the `_Life` of a thread or a request."""


class _Life:
    """An object that is dropped when its thread or request ends."""

    __slots__ = ("__weakref__",)


ENDED: Final[Work] = ref(_Life())
"""Work that has ended."""

COLLECT_AFTER: Final = 2.0
"""How many seconds a lease may outlast its request before the garbage collector looks for it."""

_PRUNE_AT: Final = 64
"""How many leftovers one work has before those of ended leases are first removed."""


class _ThisThread(threading.local):
    def __init__(self) -> None:
        self.life = _Life()
        # A service may acquire in its main thread, and leave its work to other threads.
        self.work: Work | None = ref(self.life) if this_thread.leases.is_secondary else None


_this_thread = _ThisThread()


class _Request:
    __slots__ = ("has_acquired", "life", "thread")

    def __init__(self) -> None:
        self.life: _Life | None = _Life()
        self.thread = this_thread.leases
        self.has_acquired = False


_request: ContextVar[_Request | None] = ContextVar("fencelock.request", default=None)


def current_work(caller_id: CallerId | None = None) -> Work | None:
    """Returns the caller's work; None if that lasts as long as the process."""
    thread, task, greenlet = caller_id or current_caller()
    if task is not None:
        return task
    # A thread that a request has started may inherit its context, and outlive it.
    request = _request.get()
    if request is not None and request.thread is thread and (life := request.life) is not None:
        request.has_acquired = True
        return ref(life)
    return greenlet or _this_thread.work


class Leftover(Protocol):
    """A lease that the program has discarded."""

    def awaits_end_of_work(self) -> bool:
        """Whether `end_work` would still have an effect."""

    def end_work(self) -> None:
        """Handles the end of the lease's work."""


_leftovers: dict[Work, list[Leftover]] = {}
"""The leftovers of each work that is running. Each key calls `_end` when its object is dropped."""


def report_end(work: Work, leftover: Leftover) -> None:
    """Calls `leftover.end_work()` once the work has ended. Any thread or finalizer may call it."""
    running: Any = work()
    if running is None:
        leftover.end_work()
        return
    leftovers = _leftovers.setdefault(ref(running, _end), [])
    is_first = not leftovers
    if len(leftovers) >= _PRUNE_AT and len(leftovers).bit_count() == 1:
        for ended in [one for one in leftovers if not one.awaits_end_of_work()]:
            with suppress(ValueError):  # Another thread has removed it.
                leftovers.remove(ended)
    leftovers.append(leftover)
    # A program often keeps a task of asyncio after its end.
    if hasattr(running, "get_loop"):
        if running.done() or running.get_loop().is_closed():
            _end(work)
            # The task's own thread may have taken the list before this leftover was in it.
            leftover.end_work()
        elif is_first:
            with suppress(RuntimeError):  # The loop has just been closed.
                running.get_loop().call_soon_threadsafe(running.add_done_callback, _end_task)


def _end(work: Work) -> None:
    for leftover in _leftovers.pop(work, ()):
        leftover.end_work()


def _end_task(task: object) -> None:
    _end(ref(task))


def begin_request() -> None:
    """Makes a web request the work of the calling thread or greenlet, until `end_request`."""
    _request.set(_Request())


def end_request() -> None:
    """Ends the caller's request, if it has one."""
    request = _request.get()
    if request is None or request.life is None or request.thread is not this_thread.leases:
        return
    work, request.life = ref(request.life), None
    if request.has_acquired:
        keys = [key for key, refs in request.thread.by_lock.copy().items() if refs]
        held = (lease for key in keys for lease in request.thread.find_held(key))
        if outlasting := [ref(lease) for lease in held if lease._native.work is work]:
            _collect_soon(outlasting)


_outlasting: list[ref[LeaseBase]] = []
"""The leases that have outlasted their requests since the last look."""

_next_look = 0.0


def _collect_soon(leases: list[ref[LeaseBase]]) -> None:
    """Runs the garbage collector soon, unless these leases have ended by then.

    A failed request's traceback often keeps its lease in a cycle, which an idle worker would never
    collect.
    """
    global _next_look
    _outlasting.extend(leases)
    if (now := time.monotonic()) >= _next_look:
        _next_look = now + COLLECT_AFTER
        # If no thread can be started, rely on Python's automatic garbage collection.
        with suppress(RuntimeError):
            _greenlets.start_daemon(_collect_if_held, "fencelock-requests")


def _collect_if_held() -> None:
    _greenlets.sleep_in_background(COLLECT_AFTER)
    leases = _outlasting.copy()
    del _outlasting[: len(leases)]
    if any(map(_is_held, leases)):
        gc.collect()


def _is_held(weak: ref[LeaseBase]) -> bool:
    return (lease := weak()) is not None and lease.is_held()


_native.use_hook("report_end_of_work", report_end)
