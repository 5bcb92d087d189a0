"""What this process knows about the tokens of redis-py's locks.

A program has only a token, which it may give to another lock object. The server alone keeps most
locks. A renewed lock, and any lock on ZooKeeper, also needs its lease in this process.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

if TYPE_CHECKING:
    from fencelock import _native
    from fencelock._shared import LeaseBase

FORGET_AT: Final = 64
"""How many renewed leases are kept before the first search for lost ones."""


class Holding:
    """The result of one acquire."""

    __slots__ = ("__weakref__", "_lock", "fence", "is_renewed", "native", "token")

    def __init__(self, token: bytes, fence: int, lease: LeaseBase | None = None) -> None:
        self.token, self.fence = token, fence
        # Only the native lease is kept, so `_ending` fails no wait for it: any process may release
        # it by its token.
        self.native = None if lease is None else lease._native
        self.is_renewed = lease is not None and lease._lock._renew
        # This keeps the client from being collected.
        self._lock = None if lease is None else lease._lock

    def __del__(self) -> None:
        # A lock with a timeout is meant to expire, so it must not cause a `ResourceWarning`.
        if self.native is not None and not self.is_renewed:
            self.native.abandon()


_known: WeakValueDictionary[bytes, Holding] = WeakValueDictionary()
_renewed: dict[bytes, Holding] = {}
_most = FORGET_AT

find = _known.get
"""Returns the holding of a random token; None if this process does not have it."""


def remember(holding: Holding) -> None:
    """Remembers a random token: until its release if it is renewed, otherwise while it is used."""
    global _most
    _known[holding.token] = holding
    if holding.is_renewed:
        _renewed[holding.token] = holding
        if len(_renewed) > _most:
            for token, other in _renewed.copy().items():
                if other.native is None or not other.native.is_held():
                    _renewed.pop(token, None)
            _most = max(FORGET_AT, 2 * len(_renewed))


def take_lease(token: bytes) -> _native.Lease | None:
    """Forgets a token. Returns its lease; None if the lock has to be released by the token."""
    holding = _known.pop(token, None)
    _renewed.pop(token, None)
    if holding is None or holding.native is None or holding.native.lost_reason() == "forked":
        return None
    native, holding.native = holding.native, None
    return native
