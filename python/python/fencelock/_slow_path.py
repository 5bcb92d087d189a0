"""The one place where frameworks, greenlets and other special cases enter an acquire.

A `Lock` asks `is_needed`. If the answer is no, it calls the engine directly. Otherwise it leaves
the acquire to `take` or `try_take`, or in an event loop to their counterparts in `aio._slow_path`.
A new case needs a condition in `is_needed`, and a step in those functions.

ARCHITECTURE.md lists the few steps that have to run outside this module.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from fencelock import _native
from fencelock._api import _streams
from fencelock._process import _events, _greenlets
from fencelock._process._leases import is_in_use_here, thread_tables
from fencelock._scopes import _own_waits, _suspended
from fencelock._scopes._own_waits import explain_blocked_loop, explain_own_wait, has_acquired
from fencelock._scopes._tracking import (
    CallerId,
    begin_scope,
    check_holder_not_blocked,
    check_not_nested,
    deadlock_error,
    is_in_event_loop,
    this_thread,
)
from fencelock._transactions import _callers, _holds, _kept
from fencelock._transactions._transaction import Transaction, keepers
from fencelock.errors import AcquireTimeoutError, WouldDeadlockError

if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock.lease import Lease
    from fencelock.lock import Lock


def is_needed(lock: LockBase[Any], limit: float | None) -> object:
    """Returns a true value if an acquire with this timeout may need more than the engine's call."""
    return (
        # The caller may be in a transaction, or one may lend it the lock, to a task also later.
        (
            _kept.is_enabled
            and (
                _callers.entered.get()
                or (keepers and lock._key in keepers)
                or (lock._client._is_async and _holds.follows_children)
            )
        )
        # With `linger`, the client may still have the lock after its last holder's release.
        or lock._options.linger is not None
        # gevent or eventlet may run the caller, whose thread must then not block.
        or "gevent.hub" in sys.modules
        or "eventlet.hubs" in sys.modules
        # A streaming response of the caller may hold the lock.
        or _streams.returned.get()
        # A lazy `connect` has not yet checked the Redis client that it was given.
        or lock._client._unchecked is not None
        # The event thread is not running, as after a fork.
        or _events.started_generation != _native.fork_generation()
        # This thread holds the lock, and may be about to wait for itself.
        or (
            (thread := this_thread.leases).by_lock.get(lock._key)
            and limit != 0
            and thread.has_held(lock._key)
        )
        # A task of this thread waits for a lock, and this call would block its event loop.
        or (thread.task_waits and not lock._client._is_async)
        # This call would block an event loop, and another thread, or a set's other locks, may be
        # in its way.
        or (
            (len(thread_tables) > 1 or lock._others)
            and limit is None
            and not lock._client._is_async
            and is_in_event_loop()
            and _is_in_use(lock)
        )
    )


def _is_in_use(lock: LockBase[Any]) -> bool:
    return is_in_use_here({one._key for one in (lock, *lock._others)})


def take(lock: Lock, limit: float | None, caller_id: CallerId | None) -> Lease:
    """Implements `Lock._take` for the cases of `is_needed`."""
    if lock._client._unchecked is not None:
        lock._client._unchecked.run(lock._client)
    if _streams.returned.get():
        _streams.make_way(lock)
    if not _kept.is_enabled:
        return _take_new(lock, limit, caller_id)
    transactions = _kept.find_open()
    if (lease := _take_kept(lock, transactions, caller_id)) is not None:
        return lease
    if limit is None and transactions:
        limit = _kept.default_timeout(lock)
    try:
        return _take_new(lock, limit, caller_id)
    except AcquireTimeoutError as error:
        _kept.add_advice(error, transactions, lock)
        raise


def _take_new(lock: Lock, limit: float | None, caller_id: CallerId | None) -> Lease:
    """Like `take`, but never returns a lease that a transaction keeps."""
    may_linger = lock._options.linger is not None and limit != 0
    if may_linger and (lease := lock._take_lingering(caller_id)) is not None:
        return lease
    if _events.started_generation != _native.fork_generation():
        _events.start()
    key, thread = lock._key, this_thread.leases
    may_wait_for_itself = limit != 0 and thread.by_lock.get(key) and thread.has_held(key)
    has_greenlets = "gevent.hub" in sys.modules or "eventlet.hubs" in sys.modules
    hub = _greenlets.current_hub() if has_greenlets else None
    may_block_holder = may_wait_for_itself and hub is None and "asyncio" in sys.modules
    if may_wait_for_itself:
        try:
            check_not_nested(key, has_timeout=limit is not None)
            if may_block_holder:
                check_holder_not_blocked(key, has_timeout=limit is not None)
        except WouldDeadlockError:
            # A shared lock or a semaphore may admit this caller again, so try without waiting.
            lease = try_take(lock, None, caller_id) if lock._allows_many_holders() else None
            if lease is None:
                raise
            return lease
    # A wait in a hub lets other greenlets run, one of which may have the event loop. A callback of
    # the hub has no `hub` to wait in.
    may_block_waiter = limit != 0 and hub is None and (thread.task_waits or has_greenlets)
    if may_block_waiter and (why := _suspended.explain_deadlock(lock)) is not None:
        # The lock may be free all the same, if the other caller's request has yet to be sent.
        if (lease := try_take(lock, None, caller_id)) is None:
            raise deadlock_error(why, key, has_timeout=limit is not None)
        return lease
    if hub is not None:
        entry = hub.waits.add(lock)
        try:
            return lock._wrap_lease(hub.run(lock._native.begin_acquire, limit), caller_id)
        finally:
            hub.waits.remove(entry)
    if limit is None and is_in_event_loop() and _is_in_use(lock):
        # The lease may be that of a task, even if a thread has acquired it.
        with explain_blocked_loop():
            return lock._wait(_own_waits.BLOCKED_LOOP_LIMIT, caller_id)
    if may_block_holder and has_acquired(key):
        with explain_own_wait(key):
            return lock._wait(limit, caller_id)
    return lock._wait(limit, caller_id)


def try_take(lock: Lock, within: float | None, caller_id: CallerId | None) -> Lease | None:
    """Implements `Lock._try_take` for the cases of `is_needed`."""
    if _events.started_generation != _native.fork_generation():
        _events.start()
    if lock._client._unchecked is not None:
        lock._client._unchecked.run(lock._client)
    if _streams.returned.get():
        _streams.make_way(lock)
    if _kept.is_enabled and (lease := _take_kept(lock, _kept.find_open(), caller_id)):
        return lease
    hub = _greenlets.current_hub()
    if hub is None:
        native = lock._native.try_acquire(within)
    else:
        native = hub.run(lock._native.begin_try_acquire, within)
    return None if native is None else lock._wrap_lease(native, caller_id)


def _take_kept(
    lock: Lock, transactions: list[Transaction], caller_id: CallerId | None
) -> Lease | None:
    """Returns the lease that one of the transactions keeps for this lock, if there is one."""
    lease = _kept.lend(transactions, lock)
    if lease is not None and caller_id is not None:
        begin_scope(lease, caller_id)
    return lease
