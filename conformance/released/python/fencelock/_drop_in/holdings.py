from __future__ import annotations
from typing import TYPE_CHECKING, Final
from weakref import WeakValueDictionary
if TYPE_CHECKING:
    from fencelock._shared import LeaseBase
FORGET_AT: Final = 64

class Holding:
    __slots__ = ('__weakref__', '_lock', 'is_renewed', 'native', 'token')

    def __init__(self, lease: LeaseBase) -> None:
        self.native, self.is_renewed = (lease._native, lease._lock._renew)
        self._lock = lease._lock
        self.token = self.native.owner_token().encode()

    def leave_to_expire(self) -> None:
        ...
    __del__ = leave_to_expire
_known: WeakValueDictionary[bytes, Holding] = WeakValueDictionary()
_renewed: dict[bytes, Holding] = {}
_most = FORGET_AT
find = _known.get

def keep(lease: LeaseBase) -> Holding:
    ...

def take(token: bytes) -> Holding | None:
    ...

def leave_to_expire() -> None:
    ...
