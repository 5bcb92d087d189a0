"""A lease that a transaction keeps, and its loans to plain acquires."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field
from math import inf
from typing import TYPE_CHECKING, Any, NoReturn, cast

from fencelock._process._events import log_extra, logger
from fencelock._scopes._commits import check_not_ended, check_not_lost, confirm
from fencelock._scopes._tracking import CallerId, begin_scope, current_caller, end_scope
from fencelock.errors import LockLostError, LossReason, NotHeldError, UnsupportedError
from fencelock.lease import Lease, exit_scope
from fencelock.recipes import Leases

if TYPE_CHECKING:
    from fencelock import _native
    from fencelock._api._base import LockBase
    from fencelock._arguments._options import Duration
    from fencelock.lock import Lock


@dataclass(slots=True, eq=False)
class Hold:
    """A lease, with the running calls, loans and open transactions that need it."""

    lease: Lease
    call_count: int = 0
    open_count: int = 0
    borrowers: list[Lock] = field(default_factory=list)
    """The locks whose plain acquires have a `Loan` of the lease."""
    is_pinned: bool = False
    """Whether a call with `until_commit=True` has used the lease, which so must not end early."""
    is_shareable: bool = False
    """Whether the first call has ended, so that further calls may use the lease."""
    has_outlasted_calls: bool = False
    """Whether no call is running, and the lease was still held when the last one ended."""
    has_scope: bool = True
    """Whether the lease is in a scope, so that a wait of the transaction's thread is refused."""
    longest_limit: float = 0.0
    """The longest `max_hold` in seconds of the calls that reused the lease; `inf` for no limit."""
    given_up_at: float | None = None
    """The monotonic time at which a stalled wait has released the lease."""
    loss: LockLostError | None = None
    """The loss that a release has found, which the lease itself does not record."""
    has_warned: bool = False
    """Whether the early end is logged, which the commit of each database would notice again."""

    def is_kept(self) -> bool:
        """Whether the lease is held for transactions alone."""
        return not self.call_count and not self.borrowers and self.lease.is_held()

    def can_serve(self, lock: Lock) -> bool:
        """Whether a decorated call that asks for `lock` may use the lease."""
        held = self.lease._lock
        is_same_kind = (held.shared, held.slots) == (lock.shared, lock.slots)
        return (
            self.is_shareable
            and (is_same_kind or not held._allows_many_holders())
            and all(lock.shared and other.shared for other in self.borrowers)
        )

    def can_lend(self, lock: Lock) -> bool:
        """Whether a plain acquire of `lock` may use the lease."""
        return (
            lock._native.is_plain
            and (self._expires_like(lock) or self.is_pinned)
            and not self.call_count
            and self.can_serve(lock)
            and self.lease.is_held()
        )

    def _expires_like(self, lock: Lock) -> bool:
        # A program may never release a lease without renewal, and rely on its TTL.
        held = self.lease._lock
        return held.renew == lock.renew and (lock.renew or held.ttl == lock.ttl)

    def _has_limits_of(self, lock: Lock) -> bool:
        limit = max(self.lease._lock.max_hold or inf, self.longest_limit)
        return self._expires_like(lock) and limit <= (lock.max_hold or inf)

    def check(self) -> None:
        """Raises `LockLostError` if the lease has ended in a way that forbids the commit."""
        if self.is_pinned:
            check_not_ended(self.lease)
            return
        try:
            if self.loss is not None:
                raise self.loss
            check_not_lost(self.lease)
        except LockLostError as loss:
            is_ttl = loss.reason is LossReason.EXPIRED and not self.lease._lock.renew
            is_planned = is_ttl or loss.reason in (LossReason.MAX_HOLD, LossReason.CLOSED)
            if not (is_planned and self.has_outlasted_calls):
                raise

    def restart_limits(self, lock: LockBase[Any]) -> None:
        """Gives a further use by `lock` the full `max_hold` and TTL."""
        self.lease._native.restart_limits(lock.max_hold)
        self.longest_limit = max(self.longest_limit, lock.max_hold or inf)
        if not self.lease._lock.renew:
            with suppress(LockLostError):
                self.lease.renew()

    def update_scope(self) -> None:
        """Ends or resumes the lease's scope. A loan needs none, as any thread may release it."""
        needs_scope = bool(self.call_count or (self.is_pinned and self.open_count))
        if needs_scope and not self.has_scope:
            begin_scope(self.lease, current_caller())
            self.has_scope = True
        elif not needs_scope and self.borrowers:
            # An earlier call may have ended the scope only in a copy of this context.
            end_scope(self.lease)
            self.has_scope = False

    def leave_transaction(self) -> bool:
        """Returns whether to release the lease, as no other transaction, call or loan needs it."""
        self.open_count -= 1
        self.update_scope()
        if self.open_count or self.call_count:
            return False
        if self.lease.is_held() and not all(map(self._has_limits_of, self.borrowers)):
            logger.warning(
                "lock %r: an acquire has shared the lease that its transaction kept, and now holds "
                "it without its own max_hold, ttl or renew; acquire it after the commit",
                self.lease.name,
                extra=log_extra(self.lease.name, fence=self.lease.fence),
            )
        return not self.borrowers

    def release_early(self) -> None:
        """Releases a kept lease before the commit, with a warning."""
        self.warn(
            "to avoid a deadlock",
            "replace its locks with one client.lock_all around the outermost transaction",
        )
        self._release()

    def _release(self) -> None:
        """Releases the lease. A loss is left for `check` to raise."""
        try:
            exit_scope(self.lease.release, None)
        except LockLostError as loss:
            self.loss = loss

    def warn(self, why: str, advice: str) -> None:
        """Logs once that the lock has not lasted until the commit."""
        if self.has_warned:
            return
        self.has_warned = True
        text = (
            "lock %r is released before its transaction commits, %s, so the next holder may miss "
            "its writes; %s. To roll back instead, give until_commit=True to client.locked or "
            "LockedTask"
        )
        extra = log_extra(self.lease.name, fence=self.lease.fence)
        logger.warning(text, self.lease.name, why, advice, extra=extra)


def leave_transaction(holds: list[Hold]) -> None:
    """Takes holds out of a transaction, and releases together those that nothing else needs."""
    unused = [hold for hold in holds if hold.leave_transaction()]
    if len(unused) == 1:
        # A single release is faster on the thread's own connection.
        unused[0]._release()
    elif unused:
        # No commit checks these holds any more, so a loss needs no record.
        with suppress(LockLostError):
            exit_scope(Leases(hold.lease for hold in unused).release, None)


class Loan(Lease):
    """A kept lease that a plain acquire shares. Its release leaves the lock to the transaction."""

    __slots__ = ("_borrower", "_hold")

    _is_loan = True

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
        if self._hold is None:
            # This raises, as the loan is lost or returned.
            self.check()
            return
        try:
            if (kept := self._outlasting_lease()) is not None:
                confirm(kept)
        finally:
            is_returned = self._return_loan()
        if not is_returned:
            super().release()

    def _outlasting_lease(self) -> Lease | None:
        hold = self._hold
        if hold is not None and (hold.open_count or hold.call_count or len(hold.borrowers) > 1):
            return hold.lease
        return None

    def _return_loan(self) -> bool:
        hold, self._hold = self._hold, None
        if hold is None:
            return False
        hold.borrowers.remove(self._borrower)
        if not ((hold.open_count or hold.call_count or hold.borrowers) and self.is_held()):
            return False
        self._callbacks.clear()
        self._native = cast("_native.Lease", _ReturnedLease(self._native))
        return True

    def _release_at_scope_end(self) -> None:
        self.release()

    def detach(self, keep: Duration | None = None) -> str:
        hold = self._hold
        if hold is not None and hold.open_count and hold.is_pinned and self.is_held():
            raise UnsupportedError(
                f"lock {self.name!r}: this transaction keeps it by until_commit=True, so it can't "
                "be detached; acquire and detach it after the commit, as in transaction.on_commit",
                lock=self.name,
            )
        text = super().detach(keep)
        if hold is not None and hold.open_count:
            hold.warn("by detach", "acquire and detach it after the commit")
        return text


class _ReturnedLease:
    """Replaces the engine's lease in a loan that has ended, and acts as a released one."""

    def __init__(self, native: _native.Lease) -> None:
        self.name, self.fence, self.slot = native.name, native.fence, native.slot
        self.replicas, self.waited, self.thread = native.replicas, native.waited, native.thread

    def is_held(self) -> bool:
        return False

    def remaining(self) -> float:
        return 0.0

    def _ignore(self, *_arguments: object) -> None:
        return None

    def _refuse(self, *_arguments: object) -> NoReturn:
        message = f"lock {self.name!r}: the lease was released; acquire the lock again"
        raise NotHeldError(message, lock=self.name)

    lost_reason = watch = confirm = _ignore
    check = renew = begin_renew = detach = begin_detach = fenced_name = _refuse
