from __future__ import annotations
import sys
from collections.abc import Callable, Iterable, Sequence
from types import TracebackType
from typing import TYPE_CHECKING
from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock._api._releases import Releases
from fencelock._arguments import _hints, _options
from fencelock._arguments._options import Duration, optional_seconds
from fencelock._process import _events, _greenlets
from fencelock._process._clients import has_cut_off
from fencelock._scopes._commits import confirm_all
from fencelock._scopes._tracking import begin_scope, current_caller
from fencelock.errors import ClosedError, FencelockError, LockLostError, NotHeldError

class Lease(LeaseBase):
    __slots__ = ()
    _display_name = 'fencelock.Lease'

    def renew(self) -> None:
        ...

    def release(self) -> None:
        ...

    def detach(self, keep: Duration | None=None) -> str:
        ...

    def _release_at_scope_end(self) -> None:
        ...

    def _outlasting_lease(self) -> Lease | None:
        ...

    def _end_at_once(self, *, is_scope_end: bool) -> bool:
        ...

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        ...
    if not TYPE_CHECKING:
        __aenter__ = _hints.sync_only('fencelock.Lease')

    @_native.Entering
    def __enter__(self) -> Lease:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

def _release_all(leases: Sequence[Lease], *, is_scope_end: bool) -> dict[Lease, FencelockError]:
    ...

def _find_losses(failures: Iterable[FencelockError]) -> list[LockLostError]:
    ...

def note_loss(failure: BaseException, loss: LockLostError) -> None:
    ...

def log_unconfirmed_release(error: FencelockError) -> None:
    ...

def exit_scope(release: Callable[[], object], failure: BaseException | None) -> None:
    ...

def leave(release: Callable[[], object], failure: BaseException | None) -> None:
    ...
