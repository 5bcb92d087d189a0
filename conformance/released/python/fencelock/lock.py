from __future__ import annotations
import functools
import sys
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Never, ParamSpec, TypeVar
from fencelock import _native
from fencelock._api._base import LockBase
from fencelock._arguments import _hints
from fencelock._arguments._deferred import refuse_deferred_work
from fencelock._arguments._options import Duration, deferred_kind, optional_seconds, timeout_seconds
from fencelock._arguments._templates import warn_if_template
from fencelock._process import _events, _greenlets
from fencelock._process._no_gil import NO_GIL
from fencelock._scopes import _own_waits
from fencelock._scopes._calls import call_scope, finish_call
from fencelock._scopes._commits import CommitGuard, open_transaction
from fencelock._scopes._entries import FrameInfo
from fencelock._scopes._own_waits import explain_own_wait, has_acquired
from fencelock._scopes._tracking import CallerId, begin_scope, check_holder_not_blocked, check_not_nested, current_caller, this_thread
from fencelock.errors import LockLostError, WouldDeadlockError
from fencelock.lease import Lease, exit_scope
P = ParamSpec('P')
R = TypeVar('R')

class Lock(LockBase[Lease]):
    __slots__ = ()
    _display_name = 'fencelock.Lock'

    def acquire(self, timeout: Duration | None=None, **refused: Never) -> Lease:
        ...

    def _acquire(self, limit: float | None, caller_id: CallerId | None) -> Lease:
        ...

    def _take(self, limit: float | None, caller_id: CallerId | None) -> Lease:
        ...

    def try_acquire(self, within: Duration | None=None) -> Lease | None:
        ...

    def _try_acquire(self, within: float | None, caller_id: CallerId | None) -> Lease | None:
        ...

    def _try_take(self, within: float | None, caller_id: CallerId | None) -> Lease | None:
        ...
    _try_take_untraced = _try_take

    def _wrap_lease(self, native: _native.Lease, caller_id: CallerId | None) -> Lease:
        ...
    if not TYPE_CHECKING:
        __aenter__ = _hints.sync_only('fencelock.Lock')

    def __enter__(self) -> Lease:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

    def __call__(self, function: Callable[P, R]) -> Callable[P, R]:
        ...
_own_waits.acquire_code = Lock._take.__code__

def _reject_async_or_generator(function: Callable[P, R]) -> None:
    ...
