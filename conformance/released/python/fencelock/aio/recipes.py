from __future__ import annotations
import inspect
import sys
from collections.abc import Callable, Iterable
from contextlib import AsyncExitStack
from types import TracebackType
from typing import TYPE_CHECKING, Self
from fencelock._no_gil import NO_GIL
from fencelock._options import Duration, callback, time_to_wait
from fencelock._scopes import Entries, Origin, Place, begin_scope, here, statement
from fencelock.aio._entering import Entering
from fencelock.aio._port import current_task, outcome
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock
from fencelock.errors import LockLostError
from fencelock.recipes import LocksBase, arguments
if TYPE_CHECKING:
    from fencelock.aio.client import Client
    from fencelock.client import Holder

class Leases(tuple[Lease, ...]):
    __slots__ = ()

    def is_held(self) -> bool:
        ...

    async def release(self) -> None:
        ...

    async def __aenter__(self) -> Self:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

class Locks(LocksBase[Lock]):
    __slots__ = ('_entries',)

    def __init__(self, locks: Iterable[Lock]) -> None:
        """Made by `Client.lock_all` only."""
        super().__init__(Lock, locks)
        self._entries: Entries[Leases] = Entries(self._first.name)

    def acquire(self, timeout: Duration | None=None) -> Entering[Leases]:
        ...

    async def _acquire(self, limit: float | None, place: Place | None) -> Leases:
        ...

    async def try_acquire(self) -> Leases | None:
        ...

    def _with_others(self, first: Lease, place: Place | None) -> Leases:
        ...

    async def __aenter__(self) -> Leases:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

class Election:
    __slots__ = ('_client', '_lock')

    def __init__(self, client: Client, lock: Lock) -> None:
        """Made by `Client.election` only."""
        self._client = client
        self._lock = lock

    def campaign(self, timeout: Duration | None=None) -> Entering[Lease]:
        ...

    async def leader(self) -> Holder | None:
        ...
Job = Callable[[], object] | Callable[[Lease], object]

async def run_once(lock: Lock, job: Job, timeout: Duration | None) -> bool:
    ...
