"""Finds the waits that no thread of this process can end any more."""

from __future__ import annotations

import threading
from collections.abc import Collection
from dataclasses import dataclass, field
from types import FrameType
from typing import TYPE_CHECKING, Any

from fencelock._process import _frames

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase, LockBase


class Wait:
    """A blocking wait for a lock, without a timeout."""

    def __init__(self, lock: LockBase[Any]) -> None:
        self.lock = lock
        self.thread = threading.current_thread()
        self.error: Exception | None = None

    def fail(self, error: Exception) -> None:
        """Makes the wait raise `error`. Any thread may call this."""
        self.error = error


class LoopWait(Wait):
    """A task's wait without a timeout. Its methods inspect the event loop, from any thread."""

    def count_operations(self) -> int:
        """Returns how many engine operations the loop is waiting for."""
        raise NotImplementedError

    def count_tasks(self) -> int | None:
        """Returns how many tasks the loop has; None if that is not known."""
        raise NotImplementedError

    def is_opaque(self) -> bool:
        """Whether the loop runs, but no frame shows its timers and sockets, as with uvloop."""
        raise NotImplementedError


@dataclass
class Stall:
    """Describes a thread that can't make progress by itself."""

    waits: list[Wait] = field(default_factory=list)
    """The thread's waits for locks."""
    frame: FrameType | None = None
    """The frame in which the thread sleeps. A different frame shows that the thread has run since.
    """
    joins: threading.Thread | None = None
    """The thread that this one is joining."""
    can_be_woken: bool = False
    """Whether any other thread may wake this one, as through an event. If so, this thread may still
    release its leases.
    """
    is_certain: bool = True
    """False if the thread runs an event loop whose timers and sockets can't be inspected."""


def classify_thread(waits: list[Wait], frame: FrameType | None) -> Stall | None:
    """Classifies a thread by its lock waits and its innermost frame; None if it is not stalled."""
    in_loop = [wait for wait in waits if isinstance(wait, LoopWait)]
    if len(in_loop) < len(waits):
        return Stall([wait for wait in waits if wait not in in_loop])
    if frame is not None and (thread := _frames.joined_thread(frame)) is not None:
        return Stall(frame=frame, joins=thread)
    if frame is not None and _frames.is_waiting_on_condition(frame):
        return Stall(frame=frame, can_be_woken=True)
    if in_loop and in_loop[0].count_operations() > len(waits):
        return None
    has_only_waits = bool(in_loop) and in_loop[0].count_tasks() == len(waits)
    if frame is not None and _frames.is_idle_loop(frame, ports=1 if in_loop else 0):
        return Stall(waits, frame, can_be_woken=not has_only_waits)
    if has_only_waits and in_loop[0].is_opaque():
        return Stall(waits, can_be_woken=True, is_certain=False)
    return None


def find_blockers(
    stalls: dict[threading.Thread, Stall], leases: Collection[LeaseBase]
) -> dict[Wait, LeaseBase]:
    """Removes the threads that can still make progress. Returns the lease that blocks each wait."""
    while True:
        inactive = {None, threading.main_thread().ident}
        inactive |= {thread.ident for thread, stall in stalls.items() if not stall.can_be_woken}
        unattended = [lease for lease in leases if lease._native.thread in inactive]
        blockers = {
            wait: lease
            for stall in stalls.values()
            for wait in stall.waits
            if (lease := _find_blocker(wait.lock, unattended)) is not None
        }
        has_changed = False
        for thread, stall in list(stalls.items()):
            joined = stall if stall.joins is None else stalls.get(stall.joins)
            if joined is None or any(wait not in blockers for wait in stall.waits):
                del stalls[thread]
                has_changed = True
            elif joined.can_be_woken and not stall.can_be_woken and not joined.waits:
                stall.can_be_woken = has_changed = True
        if not has_changed:
            return blockers


def _find_blocker(wanted: LockBase[Any], held: Collection[LeaseBase]) -> LeaseBase | None:
    """Returns a lease of `held` that blocks `wanted`, or another lock of the same `lock_all`.

    Returns None if the leases in `held` are not enough to block any of these locks.
    """
    by_key: dict[object, list[LeaseBase]] = {}
    for lease in held:
        by_key.setdefault(lease._lock._key, []).append(lease)
    for lock in (wanted, *wanted._others):
        conflicting = [
            lease for lease in by_key.get(lock._key, ()) if not (lock.shared and lease._lock.shared)
        ]
        taken = sum(1 if lease._lock.slots else lock.slots or 1 for lease in conflicting)
        if taken >= (lock.slots or 1):
            return conflicting[0]
    return None
