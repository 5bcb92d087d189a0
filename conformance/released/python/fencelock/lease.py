from __future__ import annotations
import sys
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING
from fencelock import _events, _green, _hints, _native, _options
from fencelock._scopes import begin_scope, end_scope, here, in_tasks
from fencelock._shared import LeaseBase
from fencelock.errors import FencelockError, LockLostError, NotHeldError

class Lease(LeaseBase):
    __slots__ = ()
    _title = 'fencelock.Lease'

    def renew(self) -> None:
        ...

    def release(self) -> None:
        ...

    def _leave(self) -> None:
        ...

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        ...
    if not TYPE_CHECKING:
        __aenter__ = _hints.is_synchronous('fencelock.Lease')

    @_native.Entering
    def __enter__(self) -> Lease:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

def note_loss(failure: BaseException, loss: LockLostError) -> None:
    ...

def leave(release: Callable[[], object], failure: BaseException | None) -> None:
    ...
