"""The release of several leases, whose requests are sent together."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Generic, TypeVar

from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock.errors import FencelockError, LockLostError

LeaseT = TypeVar("LeaseT", bound=LeaseBase)


class Releases(Generic[LeaseT]):
    """Prepares the releases of several leases, and collects their errors.

    Attributes:
        batch: The releases that need the server's response. The caller runs it.
    """

    __slots__ = ("_awaited", "_failures", "_leases", "batch")

    def __init__(self, leases: Sequence[LeaseT], end_at_once: Callable[[LeaseT], bool]) -> None:
        """`end_at_once` ends a lease that needs no response, and returns whether it did."""
        self._leases = leases
        self._awaited: list[LeaseT] = []
        self._failures: dict[LeaseT, FencelockError] = {}
        # A waiting set queues at its first name. If that comes last, it finds the others free.
        for lease in sorted(leases, key=lambda lease: lease.name, reverse=True):
            try:
                if not end_at_once(lease):
                    self._awaited.append(lease)
            except FencelockError as error:
                self._failures[lease] = error
        self.batch = _native.Batch([lease._native for lease in self._awaited])

    def needs_response(self) -> bool:
        """Whether the batch has any lease."""
        return bool(self._awaited)

    def failures(self) -> dict[LeaseT, FencelockError]:
        """Returns the errors so far, in the order of the leases."""
        for index, error in self.batch.take_failures():
            self._failures[self._awaited[index]] = error
            if isinstance(error, LockLostError):
                self._awaited[index]._keep_until_notified()
        return {lease: self._failures[lease] for lease in self._leases if lease in self._failures}
