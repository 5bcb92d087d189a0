from __future__ import annotations
from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import TYPE_CHECKING, Any, NoReturn, cast
from fencelock._process._events import log_extra, logger
from fencelock._scopes._commits import check_not_ended, check_not_lost, confirm
from fencelock._scopes._tracking import CallerId, begin_scope, current_caller, end_scope
from fencelock.errors import LockLostError, LossReason, NotHeldError, UnsupportedError
from fencelock.lease import Lease, _find_losses, _release_all, exit_scope
if TYPE_CHECKING:
    from fencelock import _native
    from fencelock._api._base import LockBase
    from fencelock._arguments._options import Duration
    from fencelock.lock import Lock

@dataclass(slots=True, eq=False)
class Hold:
    lease: Lease
    call_count: int = 0
    open_count: int = 0
    borrowers: list[Lock] = field(default_factory=list)
    is_pinned: bool = False
    is_shareable: bool = False
    has_outlasted_calls: bool = False
    has_scope: bool = True
    longest_limit: float = 0.0
    given_up_at: float | None = None
    loss: LockLostError | None = None
    has_warned: bool = False

    def is_kept(self) -> bool:
        ...

    def can_serve(self, lock: Lock) -> bool:
        ...

    def can_lend(self, lock: Lock) -> bool:
        ...

    def _expires_like(self, lock: Lock) -> bool:
        ...

    def _has_limits_of(self, lock: Lock) -> bool:
        ...

    def check(self) -> None:
        ...

    def restart_limits(self, lock: LockBase[Any]) -> None:
        ...

    def update_scope(self) -> None:
        ...

    def leave_transaction(self) -> bool:
        ...

    def release_early(self) -> None:
        ...

    def _release(self) -> None:
        ...

    def warn(self, why: str, advice: str) -> None:
        ...

def leave_transaction(holds: list[Hold]) -> None:
    ...

class Loan(Lease):
    __slots__ = ('_borrower', '_hold')

    def __init__(self, hold: Hold, lock: Lock, caller_id: CallerId | None) -> None:
        hold.restart_limits(lock)
        super().__init__(hold.lease._native, lock)
        if caller_id is not None:
            begin_scope(self, caller_id)
        if lock._on_lost is not None:
            self.on_lost(lock._on_lost)
        self._borrower = lock
        self._hold: Hold | None = hold
        hold.borrowers.append(lock)
        hold.update_scope()

    def release(self) -> None:
        ...

    def _outlasting_lease(self) -> Lease | None:
        ...

    def _end_at_once(self, *, is_scope_end: bool) -> bool:
        ...

    def _release_at_scope_end(self) -> None:
        ...

    def detach(self, keep: Duration | None=None) -> str:
        ...

class _ReturnedLease:

    def __init__(self, native: _native.Lease) -> None:
        self.name, self.fence, self.slot = (native.name, native.fence, native.slot)
        self.replicas, self.waited, self.thread = (native.replicas, native.waited, native.thread)

    def is_held(self) -> bool:
        ...

    def remaining(self) -> float:
        ...

    def _ignore(self, *_arguments: object) -> None:
        ...

    def _refuse(self, *_arguments: object) -> NoReturn:
        ...
    lost_reason = watch = confirm = _ignore
    check = renew = begin_renew = detach = begin_detach = fenced_name = _refuse
