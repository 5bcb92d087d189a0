"""Ends the deadlocks of waits inside a transaction, which neither store nor database can see.

A wait is stalled if its lock has kept the same holders for long. A queue that moves is no deadlock.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, cast

from fencelock._process._events import log_extra, logger
from fencelock._scopes._tracking import deadlock_error
from fencelock.errors import FencelockError

if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock._scopes._holds import Hold
    from fencelock.client import Client, Inspection

STALL_TIME: Final = 10.0
"""The seconds with the same holders after which a wait is stalled."""
STALL_SHARE: Final = 0.8
"""The part of its timeout after which a wait is stalled, if that comes sooner."""
SHORT_TIMEOUT: Final = 1.0
"""A wait with a timeout of at most these seconds is not watched, as it ends a deadlock itself."""
LOOKUP_INTERVAL: Final = 1.0
"""The longest time between two lookups of the holders, in seconds."""

_KEEP_ORDER: Final = "take locks and rows in the same order everywhere"


def _inspect(lock: LockBase[Any]) -> Inspection:
    return cast("Client", lock._client).inspect(lock.name)


def _is_wanted(hold: Hold) -> bool:
    """Whether others may wait for a kept lock. With `linger`, the server does not see them all."""
    with suppress(FencelockError):
        return hold.lease._lock.linger is not None or bool(_inspect(hold.lease._lock).waiters)
    return False


class StallWatch:
    """Watches one wait. The waiting thread or greenlet calls `check`, first after `interval`."""

    def __init__(
        self,
        lock: LockBase[Any],
        limit: float | None,
        awaited: Callable[[], int | None],
        list_holds: Callable[[], list[Hold]],
        *,
        fails_on_stall: bool,
    ) -> None:
        """`awaited` asks the engine for the position of the lock that the call waits for now."""
        self._locks, self._list_holds = (lock, *lock._others), list_holds
        self._awaited = awaited
        self._has_timeout, self._fails_on_stall = limit is not None, fails_on_stall
        self._stall_time = STALL_TIME if limit is None else min(STALL_TIME, STALL_SHARE * limit)
        self.interval = min(LOOKUP_INTERVAL, self._stall_time / 4)
        self._has_warned = False
        # The holders at the last lookup, as their lock's position, id and fence, and since when.
        # Successive holders have one id if they choose the same token.
        self._holders: set[tuple[int, str, int | None]] | None = None
        self._since = 0.0

    def check(self) -> float:
        """Looks the holders up, and acts on a stall. Returns the seconds until the next check.

        Raises:
            WouldDeadlockError: The wait is stalled, and no release may or can end that.
        """
        position, asked_at = self._awaited(), monotonic()
        if position is None:
            return self.interval
        lock = self._locks[position]
        try:
            inspection = _inspect(lock)
        except FencelockError:
            # The wait reports an outage itself.
            return self.interval
        unchanged_for = self._note_holders(position, inspection, asked_at)
        if unchanged_for < self._stall_time:
            return min(self.interval, self._stall_time - unchanged_for)
        if self._awaited() == position:
            self._handle_stall(lock, inspection, unchanged_for)
        return self.interval

    def _note_holders(self, position: int, inspection: Inspection, asked_at: float) -> float:
        """Returns for how many seconds the same holders have blocked the wait.

        The server may have looked at any moment of a slow lookup. So that time counts from the end
        of one lookup to the start of a later one.
        """
        holders = {(position, holder.id, holder.fence) for holder in inspection.holders}
        if self._holders is None:
            # The wait had lasted for an interval before the first lookup.
            self._since = monotonic() - self.interval
        elif holders != self._holders or not holders:
            self._since = monotonic()
        self._holders = holders
        return asked_at - self._since

    def _handle_stall(self, lock: LockBase[Any], inspection: Inspection, seconds: float) -> None:
        what = (
            f"a wait inside a transaction has seen the same holder for {seconds:.1f} s, and may "
            "be a deadlock"
        )
        holds = self._list_holds()
        if self._fails_on_stall or self._has_released_in_vain(holds, seconds):
            why = "until_commit=True allows no early release"
            if not self._fails_on_stall:
                why = "the holder may wait for a row of this transaction"
            raise deadlock_error(
                f"{what} ({why}); let the transaction roll back, and run it again. To avoid this, "
                f"{_KEEP_ORDER}, or replace its locks with one client.lock_all around the "
                "outermost transaction",
                lock._key,
                has_timeout=self._has_timeout,
            )
        # Clients of other libraries poll, so no queue shows what they wait for.
        is_foreign = any(holder.foreign for holder in inspection.holders)
        wanted = [hold for hold in holds if hold.is_kept() and (is_foreign or _is_wanted(hold))]
        if not self._has_warned and (wanted or not self._has_timeout):
            self._has_warned = True
            advice = _KEEP_ORDER + ("" if self._has_timeout else ", and give the lock a timeout")
            logger.warning("lock %r: %s; %s", lock.name, what, advice, extra=log_extra(lock.name))
        for hold in wanted:
            hold.given_up_at = monotonic()
            hold.release_early()

    def _has_released_in_vain(self, holds: list[Hold], seconds: float) -> bool:
        """Whether an endless wait has stayed stalled for a second period, in spite of a release."""
        times = [hold.given_up_at for hold in holds if hold.given_up_at is not None]
        if self._has_timeout or not times:
            return False
        return seconds >= 2 * self._stall_time and monotonic() - max(times) >= self._stall_time
