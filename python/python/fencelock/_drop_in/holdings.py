"""The leases behind the tokens of redis-py's locks.

A program has only a token, which it may give to another lock object. A lock with a timeout stays
taken until that is over, whatever becomes of object and process. One without a timeout is renewed
until its release, or the end of the process.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

if TYPE_CHECKING:
    from fencelock._shared import LeaseBase

FORGET_AT: Final = 64
"""How many renewed leases are kept before the first look for lost ones."""


class Holding:
    """The lease of one token."""

    __slots__ = ("__weakref__", "_lock", "is_renewed", "native", "token")

    def __init__(self, lease: LeaseBase) -> None:
        # The lease itself is not kept, so `_ending` fails no wait for it: any process may release
        # it by its token.
        self.native, self.is_renewed = lease._native, lease._lock._renew
        # This keeps the client from being collected.
        self._lock = lease._lock
        self.token = self.native.owner_token().encode()

    def leave_to_expire(self) -> None:
        """Leaves a lock with a timeout to the server. From then on, only its token counts."""
        if not self.is_renewed:
            self.native.abandon()

    # Without this, a held lease that is collected would cause a `ResourceWarning`.
    __del__ = leave_to_expire


_known: WeakValueDictionary[bytes, Holding] = WeakValueDictionary()
_renewed: dict[bytes, Holding] = {}
_most = FORGET_AT

find = _known.get
"""Returns the lease of a token; None if this process does not have it."""


def keep(lease: LeaseBase) -> Holding:
    """Remembers a lease. One with a timeout is forgotten when the caller drops the result."""
    global _most
    holding = Holding(lease)
    _known[holding.token] = holding
    if holding.is_renewed:
        _renewed[holding.token] = holding
        if len(_renewed) > _most:
            for token, other in _renewed.copy().items():
                if not other.native.is_held():
                    _renewed.pop(token, None)
            _most = max(FORGET_AT, 2 * len(_renewed))
    return holding


def take(token: bytes) -> Holding | None:
    """Forgets a token. Returns its lease; None if only the server knows whether it is held."""
    holding = _known.pop(token, None)
    _renewed.pop(token, None)
    if holding is None or holding.native.is_held():
        return holding
    if holding.is_renewed and holding.native.lost_reason() != "forked":
        return holding
    holding.leave_to_expire()
    return None


def leave_to_expire() -> None:
    """Keeps the interpreter's exit from releasing the locks that have a timeout."""
    for known in _known.valuerefs():
        if (holding := known()) is not None:
            holding.leave_to_expire()
