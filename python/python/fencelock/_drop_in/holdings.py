"""Maps the tokens of drop-in locks to what this process knows about them.

A redis-py program has only a token, which it may pass to another lock object. Most locks exist only
on the server. A renewed lock, and any lock on ZooKeeper, also needs its lease in this process.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary

if TYPE_CHECKING:
    from fencelock import _native
    from fencelock._api._base import ClientBase, LeaseBase

PRUNE_AT: Final = 64
"""How many renewed leases are kept before the lost ones are first pruned."""


class Holding:
    """One successful acquire: its token, fencing token and client, and its lease if needed."""

    __slots__ = ("__weakref__", "_lease", "client", "fence", "is_renewed", "native", "token")

    def __init__(
        self,
        token: bytes,
        fence: int,
        client: ClientBase | None = None,
        lease: LeaseBase | None = None,
    ) -> None:
        self.token, self.fence, self.client = token, fence, client
        self.native = None if lease is None else lease._native
        self.is_renewed = lease is not None and lease._lock.renew
        # This keeps the client from being collected, and lets `_ending` see the lease.
        self._lease = lease

    def __del__(self) -> None:
        # A lock with a timeout is meant to expire, so it must not cause a `ResourceWarning`.
        if self.native is not None and not self.is_renewed:
            self.native.abandon()


_by_token: WeakValueDictionary[bytes, Holding] = WeakValueDictionary()
_renewed: dict[bytes, Holding] = {}
_prune_at = PRUNE_AT

find = _by_token.get
"""Returns the holding of a generated token; None if this process does not have it."""


def register(holding: Holding) -> None:
    """Registers a generated token: until its release if renewed, otherwise weakly."""
    global _prune_at
    _by_token[holding.token] = holding
    if holding.is_renewed:
        _renewed[holding.token] = holding
        if len(_renewed) > _prune_at:
            for token, other in _renewed.copy().items():
                if other.native is None or not other.native.is_held():
                    _renewed.pop(token, None)
            _prune_at = max(PRUNE_AT, 2 * len(_renewed))


def take_lease(token: bytes) -> _native.Lease | None:
    """Unregisters a token. Returns its lease; None if the lock has to be released by token."""
    holding = _by_token.pop(token, None)
    _renewed.pop(token, None)
    if holding is None or holding.native is None or holding.native.lost_reason() == "forked":
        return None
    native, holding.native = holding.native, None
    return native
