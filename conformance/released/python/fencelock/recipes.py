from __future__ import annotations
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import islice
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar
from fencelock import _native
from fencelock._api._base import LeaseBase, LockBase
from fencelock._api._watch import Watch
from fencelock._arguments._deferred import refuse_deferred_work, refuse_unstarted_generator
from fencelock._arguments._options import Duration, check_callback, check_str, optional_seconds, timeout_seconds
from fencelock._arguments._signatures import read_signature
from fencelock._arguments._templates import warn_if_template
from fencelock._process import _greenlets
from fencelock._process._events import log_extra, logger
from fencelock._process._no_gil import NO_GIL
from fencelock._scopes._commits import CommitGuard, job_scope, open_transaction
from fencelock._scopes._entries import Entries, FrameInfo
from fencelock._scopes._tracking import CallerId, check_not_nested, current_caller
from fencelock.errors import InvalidArgumentError, LockLostError
from fencelock.lease import Lease, _find_losses, _release_all, exit_scope
from fencelock.lock import Lock
if TYPE_CHECKING:
    from fencelock.client import Client, Holder
LockT = TypeVar('LockT', bound=LockBase[Any])
LeaseT = TypeVar('LeaseT', bound=LeaseBase)

class LocksBase(Generic[LockT]):
    __slots__ = ('__dict__', '_first', '_locks')

    def __init__(self, kind: type[LockT], locks: Iterable[LockT]) -> None:
        """Not for direct use: call `Client.lock_all`."""
        self._locks = tuple(islice(locks, 10001))
        for lock in self._locks:
            if not isinstance(lock, kind):
                raise InvalidArgumentError(f"lock_all() was given {lock!r}; give locks of this client, or of another one of {kind.__module__.removesuffix('.lock')}: client.lock(name)")
        if not self._locks:
            raise InvalidArgumentError('lock_all() was given no locks; give at least one')
        first, *others = self._locks
        self._first = first._with_native(first._native.with_others([lock._native for lock in others]))
        self._first._others = tuple(others)

    def _check_not_nested(self, *, has_timeout: bool) -> None:
        ...

    def _all_leases(self, first: LeaseT, caller_id: CallerId | None) -> list[LeaseT]:
        ...

    def __repr__(self) -> str:
        ...

class Leases(tuple[Lease, ...]):
    __slots__ = ()

    def is_held(self) -> bool:
        ...

    def release(self) -> None:
        ...

    def _release_at_scope_end(self) -> None:
        ...

    @_native.Entering
    def __enter__(self) -> Self:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

class Locks(LocksBase[Lock]):
    __slots__ = ('_entries',)

    def __init__(self, locks: Iterable[Lock]) -> None:
        """Not for direct use: call `Client.lock_all`."""
        super().__init__(Lock, locks)
        self._entries: Entries[Leases] = Entries()

    def acquire(self, timeout: Duration | None=None) -> Leases:
        ...

    def _acquire(self, limit: float | None, caller_id: CallerId | None) -> Leases:
        ...

    def try_acquire(self) -> Leases | None:
        ...

    def _missing_beside_kept(self) -> list[Lock] | None:
        ...

    def _add_kept(self, taken: Leases, caller_id: CallerId | None) -> Leases | None:
        ...

    def _hand_over(self, first: Lease, caller_id: CallerId | None) -> Leases:
        ...

    def __enter__(self) -> Leases:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

class Election:
    __slots__ = ('__dict__', '_client', '_lock')

    def __init__(self, client: Client, lock: Lock) -> None:
        """Not for direct use: call `Client.election`."""
        self._client = client
        self._lock = lock

    def campaign(self, timeout: Duration | None=None) -> Lease:
        ...

    def leader(self) -> Holder | None:
        ...

    def watch(self) -> Iterator[Holder | None]:
        ...
Job = Callable[[], object] | Callable[[Lease], object]

def job_arguments(job: Callable[..., object], lease: LeaseT) -> tuple[LeaseT, ...]:
    ...

def once_lock(lock: LockT, tick: str, keep: Duration | None) -> LockT:
    ...

def run_once(lock: Lock, job: Job, timeout: Duration | None) -> bool:
    ...

@contextmanager
def _warn_of_silent_exit(lease: LeaseBase) -> Iterator[None]:
    ...

def run_job(job: Job, lease: Lease, *, is_periodic: bool=False) -> None:
    ...

def arguments(job: Callable[..., object], lease: LeaseT) -> tuple[LeaseT, ...]:
    ...
