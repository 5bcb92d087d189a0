from typing import TYPE_CHECKING, NoReturn
from fencelock._locked import current_async_lease as current_lease
from fencelock.aio._fenced import Fenced, fenced
from fencelock.aio._fenced_file import FencedFile
from fencelock.aio.client import Client, connect
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock
from fencelock.aio.recipes import Election, Leases, Locks
__all__ = ['Client', 'Election', 'Fenced', 'FencedFile', 'Lease', 'Leases', 'Lock', 'Locks', 'connect', 'current_lease', 'fenced']
if not TYPE_CHECKING:

    def __getattr__(name: str) -> NoReturn:
        ...
