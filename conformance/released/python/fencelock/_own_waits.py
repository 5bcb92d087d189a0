from __future__ import annotations
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final
from weakref import ref
from fencelock import _ending, _events
from fencelock._scopes import would_deadlock
from fencelock.errors import AcquireTimeoutError
if TYPE_CHECKING:
    from fencelock._scopes import Key
    from fencelock.lease import Lease
TOLD_AFTER: Final = 2.0
FORGET_AT: Final = 64

class Leases:
    __slots__ = ('_known', '_most')

    def __init__(self) -> None:
        self._known: dict[Key, ref[Lease]] = {}
        self._most = FORGET_AT

    def add(self, key: Key, lease: Lease) -> None:
        ...

    def holds(self, key: Key) -> bool:
        ...

class Taken(threading.local):

    def __init__(self) -> None:
        self.leases = Leases()
taken = Taken()

def refuse_behind_interrupted() -> None:
    ...

def _advice() -> str:
    ...

@contextmanager
def told(key: Key) -> Iterator[None]:
    ...
