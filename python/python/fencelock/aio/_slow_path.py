"""The special cases of an acquire in an event loop. `fencelock._slow_path` lists them."""

from __future__ import annotations

from asyncio import CancelledError, _get_running_loop, current_task
from typing import TYPE_CHECKING

from fencelock._api import _streams
from fencelock._scopes._tracking import CallerId, begin_scope, check_not_nested, this_thread
from fencelock._slow_path import is_needed as is_needed
from fencelock._transactions import _kept
from fencelock._transactions._borrowing import Borrower
from fencelock.aio._port import run_operation
from fencelock.errors import AcquireTimeoutError, WouldDeadlockError

if TYPE_CHECKING:
    from fencelock.aio.lease import Lease
    from fencelock.aio.lock import Lock


async def acquire(lock: Lock, limit: float | None, caller_id: CallerId | None) -> Lease:
    """Implements `Lock._acquire` for the cases of `is_needed`."""
    if lock._client._unchecked is not None:
        await lock._client._unchecked.run_async(lock._client, run_operation)
    if _streams.returned.get():
        _streams.make_way(lock)
    if not _kept.is_enabled:
        return await _acquire_new(lock, limit, caller_id)
    transactions = _kept.find_open()
    if (lease := _kept.lend(transactions, lock)) is None:
        if limit is None and transactions:
            limit = _kept.default_timeout(lock)
        # trio's tasks and sets borrow only before their wait.
        task = None if lock._others or _get_running_loop() is None else current_task()
        borrower = None if task is None else Borrower(task, lock, transactions)
        try:
            return await _acquire_new(lock, limit, caller_id)
        except CancelledError:
            if borrower is None or (lease := borrower.take_loan()) is None:
                raise
        except AcquireTimeoutError as error:
            _kept.add_advice(error, transactions, lock)
            raise
        finally:
            if borrower is not None:
                borrower.close()
    if caller_id is not None:
        begin_scope(lease, caller_id)
    return lease


async def _acquire_new(lock: Lock, limit: float | None, caller_id: CallerId | None) -> Lease:
    """Like `acquire`, but never returns a lease that a transaction keeps."""
    may_linger = lock._options.linger is not None and limit != 0
    if may_linger and (lease := lock._take_lingering(caller_id)) is not None:
        return lease
    if limit != 0 and this_thread.leases.by_lock.get(lock._key):
        try:
            # Report the error as a timeout too, as an enclosing `asyncio.timeout` or `wait_for`
            # can't be detected here.
            check_not_nested(lock._key, has_timeout=True)
        except WouldDeadlockError:
            # A shared lock or a semaphore may admit this caller again, so try without waiting.
            if lock._allows_many_holders():
                native = await run_operation(lock._native.begin_try_acquire, None)
                if native is not None:
                    return lock._wrap_lease(native, caller_id)
            raise
    return await lock._wait(limit, caller_id)


async def try_acquire(lock: Lock, within: float | None) -> Lease | None:
    """Implements `Lock.try_acquire` for the cases of `is_needed`."""
    if lock._client._unchecked is not None:
        await lock._client._unchecked.run_async(lock._client, run_operation)
    if _streams.returned.get():
        _streams.make_way(lock)
    if _kept.is_enabled and (lease := _kept.lend(_kept.find_open(), lock)) is not None:
        return lease
    native = await run_operation(lock._native.begin_try_acquire, within)
    return None if native is None else lock._wrap_lease(native, None)
