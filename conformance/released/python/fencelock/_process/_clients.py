from __future__ import annotations
import threading
from typing import TYPE_CHECKING
from weakref import WeakSet
from fencelock.errors import FencelockError
if TYPE_CHECKING:
    from fencelock._api._base import ClientBase
live_clients: WeakSet[ClientBase] = WeakSet()
has_shut_down = False

def has_cut_off(error: FencelockError) -> bool:
    ...
