from __future__ import annotations
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary
if TYPE_CHECKING:
    from fencelock import _native
    from fencelock._api._base import LeaseBase
PRUNE_AT: Final = 64

class Holding:
    __slots__ = ('__weakref__', '_lease', 'fence', 'is_renewed', 'native', 'token')

    def __init__(self, token: bytes, fence: int, lease: LeaseBase | None=None) -> None:
        self.token, self.fence = (token, fence)
        self.native = None if lease is None else lease._native
        self.is_renewed = lease is not None and lease._lock.renew
        self._lease = lease

    def __del__(self) -> None:
        ...
_by_token: WeakValueDictionary[bytes, Holding] = WeakValueDictionary()
_renewed: dict[bytes, Holding] = {}
_prune_at = PRUNE_AT
find = _by_token.get

def register(holding: Holding) -> None:
    ...

def take_lease(token: bytes) -> _native.Lease | None:
    ...
