"""Ends a task's wait for a lock as soon as its own transaction can lend it the lease."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final
from weakref import ref

from fencelock._transactions import _kept, _waiters
from fencelock._transactions._transaction import Transaction, keepers
from fencelock.errors import FencelockError

if TYPE_CHECKING:
    from fencelock.aio.lease import Lease
    from fencelock.aio.lock import Lock

_RETRY_INTERVAL: Final = 0.25
"""The seconds between two tries to borrow. asyncio has no event for a task becoming awaited."""


class Borrower:
    """A wait of the current task. A loan cancels the task, in the way of `asyncio.timeout`."""

    _loan: _kept.Loan | None = None
    _retry: asyncio.Handle | None = None
    _cancels_before: int | None = None

    def __init__(self, task: asyncio.Task[Any], lock: Lock, around: list[Transaction]) -> None:
        """Lists the wait, until `close`. The task is inside the transactions `around`."""
        self._task = task
        self._lock = lock
        self._transactions = around
        self._waits = _waiters.by_loop.setdefault(task.get_loop(), {})
        self._waits.setdefault(lock._key, {})[ref(self)] = None
        # Another thread may have released the lease since the task last asked for it.
        if lock._key in keepers:
            self._retry = task.get_loop().call_soon(self._try_again)

    def _try_again(self) -> None:
        self._retry = None
        self.try_borrow()

    def try_borrow(self) -> bool:
        """Borrows the lease if it is offered, and then ends the wait. The event loop calls this."""
        if self._loan is not None:
            return False
        # If the kept lease can't serve this request, the wait goes on until its timeout.
        with suppress(FencelockError):
            self._loan = _kept.borrow(self._transactions, self._lock, self._task)
        if self._loan is not None:
            self._cancels_before = self._task.cancelling()
            self._task.cancel()
        elif self._retry is None and self._lock._key in keepers:
            self._retry = self._task.get_loop().call_later(_RETRY_INTERVAL, self._try_again)
        return self._loan is not None

    def take_loan(self) -> Lease | None:
        """Returns the borrowed lease, if nothing but its loan has cancelled the wait."""
        if (loan := self._loan) is None or not self._uncancel():
            return None
        self._loan = None
        return _kept.begin_loan(self._lock, loan)

    def _uncancel(self) -> bool:
        """Withdraws the loan's cancellation. Returns whether it was the only one."""
        before, self._cancels_before = self._cancels_before, None
        return before is not None and self._task.uncancel() <= before

    def close(self) -> None:
        """Unlists the wait, and gives back a lease that the task has not taken."""
        waits = self._waits[self._lock._key]
        waits.pop(ref(self), None)
        if not waits:
            del self._waits[self._lock._key]
        if self._retry is not None:
            self._retry.cancel()
        if self._loan is not None:
            self._uncancel()
            _kept.cancel_loan(self._loan)
