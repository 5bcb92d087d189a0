"""The leases that a `Leases` holds together, and the reports of their losses."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any
from weakref import ref

from fencelock import _native
from fencelock._process import _events

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase
    from fencelock._process._leases import LockKey


class HeldSet:
    """The state of a `Leases`, which as a tuple can't be the target of a weak reference.

    Attributes:
        leases: The leases, in the order of the indexes that the engine reports.
        by_lock: The leases of each lock, once the set has a scope.
        callbacks: The `on_lost` callbacks. They live here, as they may refer to the leases.
        has_ended: Whether the release of the whole set has begun.
        was_kept: Whether the set's release has left some leases to a transaction, which keeps them.
    """

    __slots__ = (
        "__weakref__",
        "_native",
        "by_lock",
        "callbacks",
        "has_ended",
        "leases",
        "was_kept",
    )

    def __init__(self, leases: Sequence[LeaseBase]) -> None:
        self.by_lock: dict[LockKey, list[LeaseBase]] = {}
        self.callbacks: dict[LossNotice, Callable[[Any], object]] = {}
        self.has_ended = False
        self.leases = list(leases)
        self.was_kept = False
        self._native = _native.LeaseSet([lease._native for lease in self.leases])

    def _is_in_use(self) -> bool:
        """Whether a scope of this set may still be open. A lost lease does not end the scope."""
        return not self.has_ended

    def _leases_of(self, key: LockKey | None) -> Sequence[LeaseBase]:
        """Returns the set's leases of the lock `key`, or all for None. A released set has none."""
        if self.has_ended:
            return ()
        return self.leases if key is None else self.by_lock.get(key, ())

    def note_end(self) -> None:
        """Records that the release begins, and keeps the set alive until its callbacks have run."""
        self.has_ended = True
        for notice in self.callbacks.copy():
            notice.kept_set = self

    def keep_lost_until_notified(self) -> None:
        """Keeps the lost leases alive until their own callbacks have run."""
        for index in self._native.lost_indexes():
            # A loss that only the release has found causes no callback.
            if self.leases[index].lost_reason() is not None:
                self.leases[index]._keep_until_notified()


class LossNotice:
    """Passes each loss of a set to one `on_lost` callback.

    The event thread or an event loop keeps this object, which must not keep the set alive: a
    discarded set would never be reported.

    Attributes:
        watch: Collects the losses.
        kept_set: The set, once its release has begun.
    """

    __slots__ = ("_set", "kept_set", "watch")

    def __init__(self, held: HeldSet, callback: Callable[[Any], object]) -> None:
        self._set = ref(held)
        self.kept_set: HeldSet | None = None
        self.watch = _native.LossWatch()
        held.callbacks[self] = callback

    def deliver(self) -> bool:
        """Runs the callback for each new loss. Returns whether further losses may follow."""
        indexes, has_ended = self.watch.take()
        if (held := self._set()) is None or (callback := held.callbacks.get(self)) is None:
            return False
        for index in indexes:
            _events.run_callback(callback, held.leases[index])
        if has_ended:
            held.callbacks.pop(self, None)
            self.kept_set = None
        return not has_ended
