from __future__ import annotations
import functools
import sys
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Never, ParamSpec, TypeVar
from fencelock import _ending, _events, _green, _hints, _native
from fencelock._no_gil import NO_GIL, parking
from fencelock._options import Duration, deferred, optional_seconds, time_to_wait
from fencelock._own_waits import taken, told
from fencelock._scopes import Origin, Place, begin_scope, here, in_tasks, innermost, refuse_inner, refuse_to_block_holder
from fencelock._shared import LockBase
from fencelock.errors import LockLostError, WouldDeadlockError
from fencelock.lease import Lease, leave
P = ParamSpec('P')
R = TypeVar('R')

class Lock(LockBase[Lease]):
    __slots__ = ()
    _title = 'fencelock.Lock'

    def acquire(self, timeout: Duration | None=None, **refused: Never) -> Lease:
        ...

    def _acquire(self, limit: float | None, place: Place | None) -> Lease:
        ...

    def _take(self, limit: float | None, place: Place | None) -> Lease:
        ...

    def try_acquire(self, within: Duration | None=None) -> Lease | None:
        ...

    def _try_acquire(self, within: float | None, place: Place | None) -> Lease | None:
        ...

    def _try_take(self, within: float | None, place: Place | None) -> Lease | None:
        ...
    _attempt = _try_take

    def _held(self, native: _native.Lease, place: Place | None) -> Lease:
        ...
    if not TYPE_CHECKING:
        __aenter__ = _hints.is_synchronous('fencelock.Lock')

    def __enter__(self) -> Lease:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

    def __call__(self, function: Callable[P, R]) -> Callable[P, R]:
        ...
_ending.waiting_code = Lock._take.__code__
if NO_GIL:
    Lock._take = parking(Lock._take)

def _refuse_deferred(function: Callable[P, R]) -> None:
    ...
