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
    """The state of a `Leases`. It is a separate object, as a tuple allows no weak references.

    Attributes:
        leases: The leases, in the order of the indexes that the engine reports.
        by_lock: The leases of each lock. It is filled when a `with` enters the set.
        callbacks: The `on_lost` callbacks. They may refer to the leases, so storing them in a
            `LossNotice` would keep the set from being collected.
        has_ended: Whether the release of the whole set has begun.
        was_kept: Whether a database transaction has kept some of the leases past the set's release.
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
            # `lost_reason` is None for a loss that only the release has found. No callback runs for
            # such a loss, so its lease need not stay alive.
            if self.leases[index].lost_reason() is not None:
                self.leases[index]._keep_until_notified()


class LossNotice:
    """Passes each loss of a set to one `on_lost` callback.

    The event thread or an event loop keeps this object, so it refers to the set weakly. Otherwise a
    set that the program has discarded would never be collected, nor cause its `ResourceWarning`.

    Attributes:
        watch: Collects the losses.
        kept_set: A strong reference to the set, from the start of its release until the last
            callback has run.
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
