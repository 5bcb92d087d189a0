"""The table of this process's leases, by thread and lock.

The checks for deadlocks and the interpreter's exit both read it. Only a thread itself adds to its
part, so the table needs no mutex, which a forked child could inherit locked.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final
from weakref import ref

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from fencelock._api._base import LeaseBase, LockBase

type LockKey = tuple[str, str, str]
"""A lock's server, prefix and name: the same for all objects of one lock."""

type BlockingWait = tuple[LockBase[Any], float | None, BlockingWait | None]
"""A blocking acquire: its lock, its timeout, and the acquire that it has interrupted, if any.

Only a signal handler can begin an acquire while its thread is blocked in another one.
"""

PRUNE_AT: Final = 64
"""How many locks a thread lists before those without leases are first removed."""

thread_tables: set[ref[ThreadLeases]] = set()
"""Each thread's part of the table. A `WeakSet` can't be copied atomically."""


class SuspendedWaits(dict[tuple[LockKey, bool], int]):
    """Counts the acquires in which tasks or greenlets are suspended.

    The key is the lock, and whether the acquire admits other holders. A lease that would expire is
    left out, as it blocks nobody for ever.
    """

    __slots__ = ()

    def add(self, lock: LockBase[Any]) -> tuple[LockKey, bool] | None:
        """Counts an acquire. Pass the result to `remove` when the acquire ends."""
        if not lock._is_renewed_indefinitely():
            return None
        entry = lock._key, lock._allows_many_holders()
        self[entry] = self.get(entry, 0) + 1
        return entry

    def remove(self, entry: tuple[LockKey, bool] | None) -> None:
        """Ends the count of an acquire, unless a fork has cleared it."""
        if entry is not None and (count := self.pop(entry, 0)) > 1:
            self[entry] = count - 1

    def excludes(self, lock: LockBase[Any]) -> bool:
        """Whether the grant of one of these acquires would keep `lock` from being acquired."""
        key = lock._key
        return (key, False) in self or (not lock._allows_many_holders() and (key, True) in self)


def _no_loop() -> None:
    return None


class ThreadLeases:
    """The leases that one thread has acquired or entered.

    The object lasts as long as its thread, or a lease that the thread acquired. It also identifies
    the thread, as the system's thread ids are soon reused.

    Attributes:
        by_lock: The leases of each lock, which may have ended. They are weak references, so that a
            lease that the program discards is collected, and reported.
        has_task_scopes: Whether a task of this thread has ever entered a scope.
        is_secondary: Whether the thread is not the main thread, and so may outlive it.
        loop: Returns the asyncio loop of the thread's last asynchronous acquire; None under trio.
        task_waits: The acquires in which that loop's tasks are suspended.
        wait: The acquire in which the thread is blocked; None if there is none.
    """

    __slots__ = (
        "__weakref__",
        "_prune_at",
        "by_lock",
        "has_task_scopes",
        "is_secondary",
        "loop",
        "task_waits",
        "wait",
    )

    def __init__(self) -> None:
        self.by_lock: dict[LockKey, set[ref[LeaseBase]]] = {}
        self.has_task_scopes = False
        self.is_secondary = threading.get_ident() != threading.main_thread().ident
        self.loop: Callable[[], AbstractEventLoop | None] = _no_loop
        self.task_waits = SuspendedWaits()
        self.wait: BlockingWait | None = None
        self._prune_at = PRUNE_AT
        thread_tables.add(ref(self, thread_tables.discard))

    def add(self, lease: LeaseBase) -> None:
        """Lists a lease until it is collected. Only this object's thread may call this."""
        if len(self.by_lock) >= self._prune_at:
            self.by_lock = {key: refs for key, refs in self.by_lock.copy().items() if refs}
            self._prune_at = max(PRUNE_AT, 2 * len(self.by_lock))
        if (refs := self.by_lock.get(lease._lock._key)) is None:
            refs = self.by_lock.setdefault(lease._lock._key, set())
        # The callback is no Python function, as Python would drop a KeyboardInterrupt raised in it.
        refs.add(ref(lease, refs.discard))

    def waits_of(self, loop: AbstractEventLoop | None) -> SuspendedWaits:
        """Returns `task_waits` for the running loop, and forgets the waits of an earlier loop."""
        if loop is not self.loop():
            self.loop = _no_loop if loop is None else ref(loop)
            self.task_waits = SuspendedWaits()
        return self.task_waits

    def has_held(self, key: LockKey, matches: Callable[[LeaseBase], bool] = lambda _: True) -> bool:
        """Whether a held lease of a lock matches. Unlike `find_held`, this stops at the first."""
        ended, refs = [], self.by_lock.get(key, set())
        try:
            for weak in refs:
                if (lease := weak()) is None or not lease._native.is_held():
                    ended.append(weak)
                elif matches(lease):
                    return True
        except RuntimeError:  # Another thread or the garbage collector has changed the set.
            return any(map(matches, self.find_held(key)))
        finally:
            refs.difference_update(ended)
        return False

    def find_held(self, key: LockKey) -> list[LeaseBase]:
        """Returns the held leases of a lock, and unlists the others. Any thread may call this."""
        held, refs = [], self.by_lock.get(key, set())
        for weak in refs.copy():
            if (lease := weak()) is not None and lease._native.is_held():
                held.append(lease)
            else:
                refs.discard(weak)
        return held


def is_in_use_here(keys: set[LockKey]) -> bool:
    """Whether a thread or task of this process holds one of these locks, or waits for one."""
    for weak in thread_tables.copy():
        if (thread := weak()) is None:
            continue
        # A wait becomes a lease, so look for the waits first.
        if (wait := thread.wait) and any(one._key in keys for one in (wait[0], *wait[0]._others)):
            return True
        if thread.task_waits and any(key in keys for key, _ in thread.task_waits.copy()):
            return True
        for key in keys:
            if key in thread.by_lock and thread.find_held(key):
                return True
    return False


def find_all_held() -> set[LeaseBase]:
    """Returns the held leases of all threads, also of those that have ended."""
    return {
        lease
        for weak in thread_tables.copy()
        if (thread := weak()) is not None
        for key in thread.by_lock.copy()
        for lease in thread.find_held(key)
    }
