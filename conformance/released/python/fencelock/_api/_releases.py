from __future__ import annotations
from collections.abc import Callable, Sequence
from typing import Generic, TypeVar
from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock.errors import FencelockError, LockLostError
LeaseT = TypeVar('LeaseT', bound=LeaseBase)

class Releases(Generic[LeaseT]):
    __slots__ = ('_awaited', '_failures', '_leases', 'batch')

    def __init__(self, leases: Sequence[LeaseT], end_at_once: Callable[[LeaseT], bool]) -> None:
        """`end_at_once` ends a lease that needs no response, and returns whether it did."""
        self._leases = leases
        self._awaited: list[LeaseT] = []
        self._failures: dict[LeaseT, FencelockError] = {}
        for lease in sorted(leases, key=lambda lease: lease.name, reverse=True):
            try:
                if not end_at_once(lease):
                    self._awaited.append(lease)
            except FencelockError as error:
                self._failures[lease] = error
        self.batch = _native.Batch([lease._native for lease in self._awaited])

    def needs_response(self) -> bool:
        ...

    def failures(self) -> dict[LeaseT, FencelockError]:
        ...
