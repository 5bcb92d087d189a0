from __future__ import annotations
import inspect
import sys
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Self
from fencelock._api._releases import Releases
from fencelock._arguments._deferred import refuse_deferred_work, refuse_unstarted_generator
from fencelock._arguments._options import Duration, check_callback, timeout_seconds
from fencelock._process._no_gil import NO_GIL
from fencelock._scopes._commits import CommitGuard
from fencelock._scopes._entries import Entries, FrameInfo, find_with_frame
from fencelock._scopes._tracking import CallerId, begin_scope, current_caller
from fencelock.aio import lease as _lease
from fencelock.aio._entering import Entering
from fencelock.aio._port import current_task, release_without_waiting, run_operation, run_uncancellable
from fencelock.aio._watch import Watch
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock
from fencelock.errors import FencelockError
from fencelock.lease import _find_losses, note_loss
from fencelock.recipes import LocksBase, _warn_of_silent_exit, job_arguments
if TYPE_CHECKING:
    from fencelock.aio.client import Client
    from fencelock.client import Holder

class Leases(tuple[Lease, ...]):
    __slots__ = ()

    def is_held(self) -> bool:
        ...

    async def release(self) -> None:
        ...

    def _cancelling(self) -> list[Lease]:
        ...

    def _cancel_block_on_loss(self, task: object) -> None:
        ...

    async def __aenter__(self) -> Self:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

    async def _leave(self, exc: BaseException | None, *, cancelled_by_loss: bool) -> None:
        ...

def _leave_at_once(lease: Lease) -> bool:
    ...

class Locks(LocksBase[Lock]):
    __slots__ = ('_entries',)

    def __init__(self, locks: Iterable[Lock]) -> None:
        """Not for direct use: call `Client.lock_all`."""
        super().__init__(Lock, locks)
        self._entries: Entries[Leases] = Entries()

    def acquire(self, timeout: Duration | None=None) -> Entering[Leases]:
        ...

    async def _acquire(self, limit: float | None, caller_id: CallerId | None) -> Leases:
        ...

    async def try_acquire(self) -> Leases | None:
        ...

    async def __aenter__(self) -> Leases:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

class Election:
    __slots__ = ('__dict__', '_client', '_lock')

    def __init__(self, client: Client, lock: Lock) -> None:
        """Not for direct use: call `Client.election`."""
        self._client = client
        self._lock = lock

    def campaign(self, timeout: Duration | None=None) -> Entering[Lease]:
        ...

    async def leader(self) -> Holder | None:
        ...

    def watch(self) -> AsyncIterator[Holder | None]:
        ...
Job = Callable[[], object] | Callable[[Lease], object]

async def run_once(lock: Lock, job: Job, timeout: Duration | None) -> bool:
    ...

async def run_if_due(lock: Lock, job: Job) -> bool:
    ...

async def _run_job(job: Job, lease: Lease, *, is_periodic: bool=False) -> None:
    ...
