"""Asynchronous recipes: several locks at once, leader election, and a job that runs once."""

from __future__ import annotations

import inspect
import sys
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, NoReturn, Self

from fencelock import _native
from fencelock._api._sets import LeasesBase
from fencelock._arguments import _hints
from fencelock._arguments._deferred import refuse_deferred_work, refuse_unstarted_generator
from fencelock._arguments._options import Duration, check_callback, check_on_lost, timeout_seconds
from fencelock._process._no_gil import NO_GIL
from fencelock._scopes._commits import CommitGuard
from fencelock._scopes._entries import Entries, FrameInfo, find_with_frame
from fencelock._scopes._held_sets import LossNotice
from fencelock._scopes._tracking import CallerId, begin_set_scope, current_caller
from fencelock._scopes._work import Work, current_work
from fencelock._transactions import _kept
from fencelock.aio import lease as _lease
from fencelock.aio._cancel_on_loss import CancelOnLoss, cancel_on_loss, cancels_on_loss
from fencelock.aio._entering import Entering
from fencelock.aio._port import call_on_each_loss, current_task, run_operation, run_uncancellable
from fencelock.aio._watch import Watch
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock
from fencelock.errors import FencelockError, LockLostError, LossReason
from fencelock.lease import log_unconfirmed_release, note_loss
from fencelock.recipes import LocksBase, _warn_of_silent_exit, job_arguments

if TYPE_CHECKING:
    from fencelock.aio.client import Client
    from fencelock.client import Holder


class Leases(LeasesBase[Lease]):
    """The leases of several locks: a tuple in the order of the locks, with the calls of a `Lease`.

    Each lease can be released or lost by itself, and the others then stay held. An `async with`
    releases those that are left at its end, and reports the first loss. Each loss cancels its body,
    unless that lock has `on_loss="event"`.
    """

    __slots__ = ()

    def __init__(self, _leases: Iterable[Lease] = (), /) -> None:
        """Not for direct use: call `Locks.acquire`."""
        self._cancellers: list[CancelOnLoss] = []

    async def release(self) -> None:
        """Releases the leases that are left, together. One failed release stops no other.

        If the call is cancelled, the releases continue in the background.

        Raises:
            LockLostError: A lease was lost. The error is that of the first loss.
            NotHeldError: All leases were released before.
            UnavailableError: The server did not confirm a release. It is retried in the
                background until the lease ends.
        """
        self._set.note_end()
        try:
            if (rest := _kept.keep_members(self._set)) is not None:
                await run_operation(rest._native.begin_release)
        finally:
            self._set.keep_lost_until_notified()

    async def wait_lost(self) -> LossReason | None:
        """Waits until a lease is lost.

        Returns:
            The reason of the first loss, or None once all leases are released.
        """
        watch = _native.LossWatch()
        await run_operation(self._set._native.begin_watch, watch)
        lost_indexes, _ = watch.take()
        return self.lost_reason() if lost_indexes else None

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        """Calls `callback(lease)` for each lease that is lost, in the order of the losses.

        The callback runs like one of `Lease.on_lost`, and is also called for earlier losses. It
        never runs for a loss after the release, or once this object is garbage-collected.

        Raises:
            InvalidArgumentError: The callback can't be called, or is a coroutine function.
        """
        call_on_each_loss(self._set._native, LossNotice(self._set, check_on_lost(callback)))

    def _begin_block(self, task: object, caller_id: CallerId) -> None:
        """Begins the scope of a task's `async with` block, and makes each loss cancel it."""
        begin_set_scope(self._set, caller_id)
        watched = self._set if any(map(cancels_on_loss, self)) else None
        self._cancellers.append(cancel_on_loss(task, watched))

    async def __aenter__(self) -> Self:
        """Returns the leases themselves, if they are held.

        Raises:
            LockLostError: A lease was lost. The others are released.
            NotHeldError: All leases were released.
        """
        try:
            self.check()
        except LockLostError as loss:
            # `with` calls no exit method after a failed entry, so release the other leases here.
            await self._leave(loss, cancelled_by_loss=False)
            raise
        task = current_task()
        self._begin_block(task, current_caller(task))
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the leases that the block has not released. Waits as `Lease.__aexit__` does.

        Raises:
            LockLostError: A lease was lost, even if the block has released it, and the block raised
                no other exception. The error is that of the first loss.
        """
        try:
            cancelled_by_loss = bool(self._cancellers) and self._cancellers.pop().end(exc)
        except BaseException as other:
            # Closing trio's cancel scope raised a new exception. Release the leases anyway.
            await self._leave(other, cancelled_by_loss=False)
            raise
        await self._leave(exc, cancelled_by_loss=cancelled_by_loss)

    async def _leave(self, exc: BaseException | None, *, cancelled_by_loss: bool) -> None:
        """Releases the leases at the end of a block that raised `exc`, and reports a loss."""
        self._set.note_end()
        try:
            if (rest := _kept.keep_members(self._set)) is not None:
                await run_uncancellable(rest._native.begin_leave, _lease.RELEASE_LIMIT)
        except LockLostError as loss:
            if cancelled_by_loss:
                raise loss from exc
            if exc is None:
                raise
            note_loss(exc, loss)
        except FencelockError as error:
            log_unconfirmed_release(error)
        finally:
            self._set.keep_lost_until_notified()


class Locks(LocksBase[Lock]):
    """Several locks that are acquired together: all or none. Created by `Client.lock_all`.

    Examples:
        >>> import asyncio
        >>> import fencelock.aio
        >>> async def main() -> None:
        ...     async with fencelock.aio.connect() as client:
        ...         accounts = [client.lock("account-1"), client.lock("account-2")]
        ...         async with client.lock_all(accounts) as (one, other):
        ...             print(one.name, other.name)
        >>> asyncio.run(main())
        account-1 account-2
    """

    __slots__ = ("_entries",)

    def __init__(self, locks: Iterable[Lock]) -> None:
        """Not for direct use: call `Client.lock_all`."""
        super().__init__(Lock, locks)
        self._entries: Entries[Leases] = Entries()

    def acquire(self, timeout: Duration | None = None) -> Entering[Leases]:
        """Acquires all locks. Await the call, or use it in `async with`.

        Args:
            timeout: The longest wait for all locks together, in seconds; 0 makes one attempt.
                Default: no limit.

        Returns:
            The leases, in the order of the locks.

        Raises:
            FencelockError: The same errors as `Lock.acquire`. The error names the lock that was
                taken, and no lock is held.
        """
        return Entering(self._acquire(timeout_seconds(timeout), current_work()))

    async def _acquire(self, limit: float | None, work: Work | None = None) -> Leases:
        if _kept.is_enabled:
            with _kept.lending(self._locks) as lent:
                if lent:
                    rest = self._not_lent(lent)
                    others = await Locks(rest)._acquire(limit, work) if rest else ()
                    return Leases(self._in_order(lent, others))
        if limit != 0:
            self._check_not_nested(has_timeout=True)
        return Leases(self._all_leases(await self._first._acquire(limit, None), work))

    async def try_acquire(self) -> Leases | None:
        """Acquires all locks if they are free at this moment.

        Returns:
            The leases, or None if another client holds one of the locks or waits for it.

        Raises:
            FencelockError: The same errors as `Lock.try_acquire`.
        """
        if _kept.is_enabled:
            with _kept.lending(self._locks) as lent:
                if lent:
                    rest = self._not_lent(lent)
                    if (others := await Locks(rest).try_acquire() if rest else ()) is not None:
                        return Leases(self._in_order(lent, others))
                    _kept.give_back(lent.values())
                    return None
        first = await self._first.try_acquire()
        return None if first is None else Leases(self._all_leases(first, None))

    async def __aenter__(self) -> Leases:
        """Acquires all locks, and waits as `acquire()` without a timeout does.

        Raises:
            FencelockError: The same errors as `acquire`.
        """
        frame, task = find_with_frame(sys._getframe().f_back), current_task()
        caller_id = current_caller(task)
        leases = await self._acquire(None)
        leases._begin_block(task, caller_id)
        key, inside = id(leases), self._entries
        site = inside.index(key, frame, caller_id) if inside else None
        inside[key] = frame, leases, FrameInfo(frame) if NO_GIL else None, caller_id, site
        return leases

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the leases of this `async with`.

        Raises:
            LockLostError: A lease was lost, and the block raised no other exception.
        """
        entry = self._entries.find_exiting(self._first.name, current_caller)
        self._entries.remove(entry)
        await entry[1].__aexit__(exc_type, exc, traceback)


class Election:
    """A leader election, in which the holder of a lock leads. Created by `Client.election`.

    Examples:
        >>> import asyncio
        >>> import fencelock.aio
        >>> async def main() -> None:
        ...     async with fencelock.aio.connect() as client:
        ...         election = client.election("scheduler", label="host-7")
        ...         async with election.campaign():  # waits until it leads
        ...             leader = await election.leader()
        ...             print(leader.label)
        >>> asyncio.run(main())
        host-7
    """

    __slots__ = ("__dict__", "_client", "_lock")

    def __init__(self, client: Client, lock: Lock) -> None:
        """Not for direct use: call `Client.election`."""
        self._client = client
        self._lock = lock._for_campaign()

    def __bool__(self) -> NoReturn:
        """Prevents `if client.election(name):`, with which every candidate would lead.

        Raises:
            TypeError: Always.
        """
        raise _hints.election_truth_error(self._lock.name)

    def campaign(self, timeout: Duration | None = None) -> Entering[Lease]:
        """Waits until this candidate leads. Await the call, or use it in `async with`.

        The candidate leads for as long as it holds the lease. It is notified of a loss before
        another one leads: `Lease.on_lost`, `Lease.check`.

        Args:
            timeout: The longest wait in seconds. Default: no limit.

        Raises:
            FencelockError: The same errors as `Lock.acquire`.
        """
        return self._lock.acquire(timeout)

    async def leader(self) -> Holder | None:
        """Returns the current leader; None if there is none.

        Raises:
            FencelockError: The same errors as `Client.inspect`.
        """
        holders = (await self._client.inspect(self._lock.name)).holders
        return holders[0] if holders else None

    def watch(self) -> AsyncIterator[Holder | None]:
        """Returns an endless iterator of the leader, or of None while nobody leads.

        The first item is the present state, and each further one waits for a change. The server is
        asked every 250 ms, so a shorter term can be missed. An outage does not end the wait.

        A wait can be cancelled. The iterator stays usable then, and needs no closing.

        Raises:
            ClosedError: From the iterator, when the client is closed.
            FencelockError: From the iterator, a `DeniedError` or `BackendError` of the server.
        """
        return Watch(self._client, self._lock.name)


type Job = Callable[[], object] | Callable[[Lease], object]
"""The job of `once` or `every`: a plain or async function that takes the lease, or no argument."""


async def run_once(lock: Lock, job: Job, timeout: Duration | None) -> bool:
    """Runs a job under its lock, unless it is already done. Returns whether the job ran here."""
    check_callback(job, "the job", allow="a coroutine function")
    lease = await lock.acquire(timeout)
    if _kept.is_job_done(lease):
        # This lease may not hold the lock, so it can't be entered. A failed release is retried.
        with suppress(FencelockError):
            await lease.release()
        return False
    async with lease:
        await _run_job(job, lease)
    return True


async def run_if_due(lock: Lock, job: Job) -> bool:
    """Runs a periodic job if it is due and its lock is free. Returns whether it ran here."""
    check_callback(job, "the job", allow="a coroutine function")
    lease = await lock.try_acquire()
    if lease is None:
        return False
    async with lease:
        if _kept.is_job_done(lease):
            return False
        await _run_job(job, lease, is_periodic=True)
    return True


async def _run_job(job: Job, lease: Lease, *, is_periodic: bool = False) -> None:
    """As `fencelock.recipes.run_job`, for a job that may be a coroutine function."""
    with _warn_of_silent_exit(lease), CommitGuard(lease):
        result = job(*job_arguments(job, lease))
        if inspect.isawaitable(result):
            result = await result
    refuse_deferred_work(job, result)
    if is_periodic:
        refuse_unstarted_generator(result)
    if not _kept.postpone_mark(lease):
        await run_operation(lease._native.begin_mark_done)
