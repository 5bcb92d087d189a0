from __future__ import annotations
import inspect
import sys
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from itertools import islice
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar
from fencelock import _green, _native
from fencelock._no_gil import NO_GIL
from fencelock._options import Duration, callback, optional_seconds, text, time_to_wait
from fencelock._scopes import Entries, Origin, Place, here, refuse_inner
from fencelock._shared import LeaseBase, LockBase
from fencelock.errors import InvalidArgumentError, LockLostError
from fencelock.lease import Lease, leave
from fencelock.lock import Lock
if TYPE_CHECKING:
    from fencelock.client import Client, Holder
LockT = TypeVar('LockT', bound=LockBase[Any])
LeaseT = TypeVar('LeaseT', bound=LeaseBase)

class LocksBase(Generic[LockT]):
    __slots__ = ('_first', '_locks')

    def __init__(self, kind: type[LockT], locks: Iterable[LockT]) -> None:
        """Made by `Client.lock_all` only."""
        self._locks = tuple(islice(locks, 101))
        for lock in self._locks:
            if not isinstance(lock, kind):
                raise InvalidArgumentError(f"lock_all() was given {lock!r}; give locks of this client, or of another one of {kind.__module__.removesuffix('.lock')}: client.lock(name)")
        if not self._locks:
            raise InvalidArgumentError('lock_all() was given no locks; give at least one')
        first, *others = self._locks
        self._first = first._taking(first._native.with_others([lock._native for lock in others]))

    def _refuse_inner(self, *, limited: bool) -> None:
        ...

    def __repr__(self) -> str:
        ...

class Leases(tuple[Lease, ...]):
    __slots__ = ()

    def is_held(self) -> bool:
        ...

    def release(self) -> None:
        ...

    def _leave(self) -> None:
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
        """Made by `Client.lock_all` only."""
        super().__init__(Lock, locks)
        self._entries: Entries[Leases] = Entries(self._first.name)

    def acquire(self, timeout: Duration | None=None) -> Leases:
        ...

    def _acquire(self, limit: float | None, place: Place | None) -> Leases:
        ...

    def try_acquire(self) -> Leases | None:
        ...

    def _with_others(self, first: Lease, place: Place | None) -> Leases:
        ...

    def __enter__(self) -> Leases:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

class Election:
    __slots__ = ('_client', '_lock')

    def __init__(self, client: Client, lock: Lock) -> None:
        """Made by `Client.election` only."""
        self._client = client
        self._lock = lock

    def campaign(self, timeout: Duration | None=None) -> Lease:
        ...

    def leader(self) -> Holder | None:
        ...
Job = Callable[[], object] | Callable[[Lease], object]

def arguments(job: Callable[..., object], lease: LeaseT) -> tuple[LeaseT, ...]:
    ...

def once_lock(lock: LockT, tick: str, keep: Duration | None) -> LockT:
    ...

def run_once(lock: Lock, job: Job, timeout: Duration | None) -> bool:
    ...

def _mark_done(lease: _native.Lease) -> None:
    ...
