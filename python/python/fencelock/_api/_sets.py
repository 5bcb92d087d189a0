"""The methods that never wait, shared by `fencelock.Leases` and `fencelock.aio.Leases`."""

from collections.abc import Iterable
from typing import Self

from fencelock._api._base import LeaseBase
from fencelock._scopes._held_sets import HeldSet
from fencelock.errors import LossReason


class LeasesBase[LeaseT: LeaseBase](tuple[LeaseT, ...]):
    """The common part of the synchronous and the asynchronous `Leases`."""

    # A tuple can have no slots, so the attributes are in `__dict__`.
    _set: HeldSet

    def __new__(cls, leases: Iterable[LeaseT] = (), /) -> Self:
        """Not for direct use: call `Locks.acquire`."""
        self = super().__new__(cls, leases)
        self._set = HeldSet(self)
        return self

    def is_held(self) -> bool:
        """Whether `check` succeeds at this moment. It needs no round trip."""
        return self._set._native.is_held()

    def remaining(self) -> float:
        """The seconds until the first lease ends if none is renewed; 0 if the set is not held."""
        return self._set._native.remaining()

    def lost_reason(self) -> LossReason | None:
        """The reason of the first loss; None if no lease was lost."""
        reason = self._set._native.lost_reason()
        return None if reason is None else LossReason(reason)

    def check(self) -> None:
        """Raises unless every lease is still held, apart from those that the program has released.

        Call it between the steps of long work. Its time does not depend on the number of leases.

        Raises:
            LockLostError: A lease was lost, even if it was released since. `lock` and `reason` are
                those of the first loss.
            NotHeldError: All leases were released.
        """
        self._set._native.check()
