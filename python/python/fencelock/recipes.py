"""Recipes built on locks: several locks at once, leader election, and a job that runs once."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import islice
from types import TracebackType
from typing import TYPE_CHECKING, Any, NoReturn, Self

from fencelock import _native
from fencelock._api._base import LeaseBase, LockBase, callback_ids
from fencelock._api._sets import LeasesBase
from fencelock._api._watch import Watch
from fencelock._arguments import _hints
from fencelock._arguments._deferred import refuse_deferred_work, refuse_unstarted_generator
from fencelock._arguments._options import (
    Duration,
    check_callback,
    check_on_lost,
    check_str,
    optional_seconds,
    short_repr,
    timeout_seconds,
)
from fencelock._arguments._signatures import read_signature
from fencelock._arguments._templates import refuse_template
from fencelock._process import _events, _greenlets
from fencelock._process._clients import has_cut_off
from fencelock._process._events import log_extra, logger
from fencelock._process._no_gil import NO_GIL
from fencelock._scopes._commits import CommitGuard
from fencelock._scopes._entries import Entries, FrameInfo
from fencelock._scopes._held_sets import HeldSet, LossNotice
from fencelock._scopes._tracking import begin_set_scope, check_not_nested, current_caller
from fencelock._scopes._work import Work, current_work
from fencelock._secrets import hiding_passwords
from fencelock._transactions import _kept
from fencelock.errors import ClosedError, InvalidArgumentError, LockLostError
from fencelock.lease import Lease, exit_scope
from fencelock.lock import Lock

if TYPE_CHECKING:
    from fencelock.client import Client, Holder


def to_locks[LockT: LockBase[Any]](
    locks: Iterable[LockT | str], create: Callable[[str], LockT]
) -> Iterator[LockT]:
    """Replaces each name among the arguments of `lock_all` by the lock that `create` makes."""
    if isinstance(locks, str):
        # A str is an iterable, too, whose letters would become locks.
        raise InvalidArgumentError(
            f"lock_all() was given the single name {short_repr(locks)}; give a list of names"
        )
    return (create(lock) if isinstance(lock, str) else lock for lock in locks)


class LocksBase[LockT: LockBase[Any]]:
    """The common part of the synchronous and the asynchronous `Locks`."""

    __slots__ = ("__dict__", "_first", "_locks")

    def __init__(self, kind: type[LockT], locks: Iterable[LockT]) -> None:
        """Not for direct use: call `Client.lock_all`."""
        # The iterable may be infinite. One lock above the limit makes the engine reject it.
        self._locks = tuple(islice(locks, 10_001))
        for lock in self._locks:
            if not isinstance(lock, kind):
                shown = repr(lock) if isinstance(lock, LockBase) else short_repr(lock)
                raise InvalidArgumentError(
                    f"lock_all() was given {shown}; give names as str, or locks of this client, or "
                    f"of another one of {kind.__module__.removesuffix('.lock')}: client.lock(name)"
                )
        if not self._locks:
            raise InvalidArgumentError("lock_all() was given no locks; give at least one")
        first, *others = self._locks
        # Acquiring `_first` acquires all the locks, and its lease carries the other leases.
        self._first = first._with_native(
            first._native.with_others([lock._native for lock in others])
        )
        self._first._others = tuple(others)

    def _check_not_nested(self, *, has_timeout: bool) -> None:
        """Raises `WouldDeadlockError` if a scope around the caller holds one of the locks."""
        for lock in self._locks:
            check_not_nested(lock._key, has_timeout=has_timeout)

    def _all_leases[LeaseT: LeaseBase](self, first: LeaseT, work: Work | None) -> list[LeaseT]:
        """Returns `first`, followed by the leases of the other locks that it carries."""
        leases = [first]
        for lock in self._locks[1:]:
            native = first._native.take_other()
            if native is not None:
                leases.append(lock._wrap_lease(native, None))
        if work is not None:
            for lease in leases:
                lease._native.work = work
        return leases

    def _not_lent(self, lent: Mapping[int, LeaseBase]) -> list[LockT]:
        """Returns the locks left to acquire: those for which no transaction has lent a lease."""
        return [lock for index, lock in enumerate(self._locks) if index not in lent]

    def _in_order[LeaseT: LeaseBase](
        self, lent: Mapping[int, LeaseT], others: Iterable[LeaseT]
    ) -> list[LeaseT]:
        """Merges the `lent` leases with the newly acquired `others`, in the order of the locks."""
        rest = iter(others)
        return [lent[index] if index in lent else next(rest) for index in range(len(self._locks))]

    def __bool__(self) -> NoReturn:
        """Prevents `if client.lock_all(names):`, which would work without the locks.

        Raises:
            TypeError: Always.
        """
        raise _hints.truth_error(repr(self))

    @hiding_passwords
    def __repr__(self) -> str:
        """Shows the names."""
        return f"<{type(self).__name__} {', '.join(repr(lock.name) for lock in self._locks)}>"


class Leases(LeasesBase[Lease]):
    """The leases of several locks: a tuple in the order of the locks, with the calls of a `Lease`.

    Each lease can be released or lost by itself, and the others then stay held. A `with` releases
    those that are left at its end, and reports the first loss.

    Examples:
        >>> import fencelock
        >>> with fencelock.connect() as client:
        ...     try:
        ...         with client.lock_all(["apple", "pear"]) as leases:
        ...             leases.check()
        ...             was_held = client.force_release("pear")
        ...     except fencelock.LockLostError as error:
        ...         print(error.lock, leases.lost_reason())
        pear refused
    """

    __slots__ = ()

    def release(self) -> None:
        """Releases the leases that are left, together. One failed release stops no other.

        Raises:
            LockLostError: A lease was lost. The error is that of the first loss.
            NotHeldError: All leases were released before.
            UnavailableError: The server did not confirm a release. It is retried in the
                background until the lease ends.
        """
        self._release(is_scope_end=False)

    def _release_at_scope_end(self) -> None:
        """Releases the leases at their scope's end. Waits only for those with `confirm_release`."""
        self._release(is_scope_end=True)

    def _release(self, *, is_scope_end: bool) -> None:
        self._set.note_end()
        try:
            if (rest := _kept.keep_members(self._set)) is not None:
                _release_set(rest, is_scope_end=is_scope_end)
        except LockLostError:
            self._set.keep_lost_until_notified()
            raise

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        """Calls `callback(lease)` for each lease that is lost, in the order of the losses.

        The callback runs like one of `Lease.on_lost`, and is also called for earlier losses. It
        never runs for a loss after the release, or once this object is garbage-collected.

        Raises:
            InvalidArgumentError: The callback can't be called, or is a coroutine function.
        """
        notice, callback_id = LossNotice(self._set, check_on_lost(callback)), next(callback_ids)
        _events.watch_set(notice, callback_id)
        self._set._native.watch(callback_id, notice.watch)

    @_native.Entering
    def __enter__(self) -> Self:
        """Returns the leases themselves, if they are held.

        Raises:
            LockLostError: A lease was lost. The others are released.
            NotHeldError: All leases were released.
        """
        try:
            self.check()
        except LockLostError as loss:
            # `with` calls no exit method after a failed entry, so release the other leases here.
            exit_scope(self._release_at_scope_end, loss)
            raise
        begin_set_scope(self._set, current_caller())
        return self

    @_native.Leaving
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the leases that the block has not released itself.

        Raises:
            LockLostError: The block raised no exception, but a lease was lost, even if the block
                has released it. The error is that of the first loss.
        """
        exit_scope(self._release_at_scope_end, exc)


def _release_set(held: HeldSet, *, is_scope_end: bool) -> None:
    """Releases a set in the engine. Under gevent or eventlet, only this greenlet blocks."""
    native = held._native
    try:
        if (hub := _greenlets.current_hub()) is not None:
            hub.run(native.begin_leave if is_scope_end else native.begin_release)
        elif warnings := native.release(is_scope_end):
            _events.log_now(warnings)
    except ClosedError as error:
        # If the interpreter's exit has closed the client, it has released every lease. Raising in
        # this daemon thread would only print a traceback.
        if not has_cut_off(error):
            raise


class Locks(LocksBase[Lock]):
    """Several locks that are acquired together: all or none. Created by `Client.lock_all`.

    Examples:
        >>> import fencelock
        >>> with fencelock.connect() as client:
        ...     accounts = [client.lock("account-1"), client.lock("account-2")]
        ...     with client.lock_all(accounts) as (one, other):
        ...         print(one.name, other.name)
        account-1 account-2
    """

    __slots__ = ("_entries",)

    def __init__(self, locks: Iterable[Lock]) -> None:
        """Not for direct use: call `Client.lock_all`."""
        super().__init__(Lock, locks)
        self._entries: Entries[Leases] = Entries()

    def acquire(self, timeout: Duration | None = None) -> Leases:
        """Acquires all locks, and waits in the queue of each that is taken.

        Args:
            timeout: The longest wait for all locks together, in seconds; 0 makes one attempt.
                Default: no limit.

        Returns:
            The leases, in the order of the locks.

        Raises:
            FencelockError: The same errors as `Lock.acquire`. The error names the lock that was
                taken, and no lock is held.
        """
        return self._acquire(timeout_seconds(timeout), current_work())

    def _acquire(self, limit: float | None, work: Work | None = None) -> Leases:
        if _kept.is_enabled:
            with _kept.lending(self._locks) as lent:
                if lent:
                    rest = self._not_lent(lent)
                    others = Locks(rest)._acquire(limit, work) if rest else ()
                    return Leases(self._in_order(lent, others))
        if limit != 0:
            self._check_not_nested(has_timeout=limit is not None)
        return self._hand_over(self._first._take(limit, None), work)

    def try_acquire(self) -> Leases | None:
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
                    if (others := Locks(rest).try_acquire() if rest else ()) is not None:
                        return Leases(self._in_order(lent, others))
                    _kept.give_back(lent.values())
                    return None
        first = self._first._try_take(None, None)
        return None if first is None else self._hand_over(first)

    def _hand_over(self, first: Lease, work: Work | None = None) -> Leases:
        """Collects the leases of all locks, and makes the caller their owner."""
        leases = self._all_leases(first, work)
        result, natives = Leases(leases), [lease._native for lease in leases[1:]]
        # Hand all leases to the caller in one step, for the reason given in `Lock._acquire`.
        first._native.has_reached_caller_with = natives
        return result

    def __enter__(self) -> Leases:
        """Acquires all locks, and waits as `acquire()` without a timeout does.

        Raises:
            FencelockError: The same errors as `acquire`.
        """
        frame, inside = sys._getframe().f_back, self._entries
        frame_info = FrameInfo(frame) if NO_GIL else None
        caller_id = current_caller()
        leases = self._acquire(None)
        try:
            begin_set_scope(leases._set, caller_id)
            key = id(leases)
            site = inside.index(key, frame, caller_id) if inside else None
        except BaseException:
            # Python may raise KeyboardInterrupt after any call, and the locks would then stay held.
            leases._release_at_scope_end()
            raise
        inside[key] = frame, leases, frame_info, caller_id, site
        return leases

    @_native.Leaving
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the leases of this `with`.

        Raises:
            LockLostError: The block raised no exception, but a lease was lost.
        """
        entry = self._entries.find_exiting(self._first.name, current_caller)
        try:
            exit_scope(entry[1]._release_at_scope_end, exc)
        except LockLostError:
            self._entries.remove(entry)
            raise
        self._entries.remove(entry)


class Election:
    """A leader election, in which the holder of a lock leads. Created by `Client.election`.

    Examples:
        >>> import fencelock
        >>> with fencelock.connect() as client:
        ...     election = client.election("scheduler", label="host-7")
        ...     with election.campaign() as lease:  # waits until it leads
        ...         print(election.leader().label)
        ...     print(election.leader())
        host-7
        None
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

    def campaign(self, timeout: Duration | None = None) -> Lease:
        """Waits until this candidate leads.

        The candidate leads for as long as it holds the lease. It is notified of a loss before
        another one leads: `Lease.on_lost`, `Lease.check`.

        Args:
            timeout: The longest wait in seconds. Default: no limit.

        Raises:
            FencelockError: The same errors as `Lock.acquire`.
        """
        return self._lock.acquire(timeout)

    def leader(self) -> Holder | None:
        """Returns the current leader; None if there is none.

        Raises:
            FencelockError: The same errors as `Client.inspect`.
        """
        holders = self._client.inspect(self._lock.name).holders
        return holders[0] if holders else None

    def watch(self) -> Iterator[Holder | None]:
        """Returns an endless iterator of the leader, or of None while nobody leads.

        The first item is the present state, and each further one waits for a change. The server is
        asked every 250 ms, so a shorter term can be missed. An outage does not end the wait.

        Ctrl-C ends a wait. The iterator stays usable then, and needs no closing.

        Raises:
            ClosedError: From the iterator, when the client is closed.
            FencelockError: From the iterator, a `DeniedError` or `BackendError` of the server.
                With `credentials`, a refused login counts as an outage.
        """
        return Watch(self._client, self._lock.name)


type Job = Callable[[], object] | Callable[[Lease], object]
"""The job of `once` or `every`: a function that takes the lease, or no argument."""


def job_arguments[LeaseT: LeaseBase](
    job: Callable[..., object], lease: LeaseT
) -> tuple[LeaseT, ...]:
    """Returns a job's arguments: the lease, if the job has a parameter."""
    refuse_template(
        lease._lock.name,
        job,
        "write the name as an f-string. If the braces are a hash tag, give a lambda as the job",
    )
    try:
        read_signature(job).bind()
    except TypeError:
        return (lease,)
    except ValueError:  # Python can't read this signature.
        pass
    return ()


def once_lock[LockT: LockBase[Any]](lock: LockT, tick: str, keep: Duration | None) -> LockT:
    """Derives the lock for one tick of a job from the lock with the job's name."""
    keep = optional_seconds(keep, "keep")
    return lock._with_native(lock._native.once(check_str(tick, "the tick"), keep))


def run_once(lock: Lock, job: Job, timeout: Duration | None) -> bool:
    """Runs a job under its lock, unless it is already done. Returns whether the job ran here."""
    check_callback(job, "the job")
    lock._enter_timeout = timeout_seconds(timeout)
    with lock as lease:
        if _kept.is_job_done(lease):
            return False
        run_job(job, lease)
    return True


@contextmanager
def _warn_of_silent_exit(lease: LeaseBase) -> Iterator[None]:
    """Warns if a job ends by an exception that prints no traceback, such as a cancellation."""
    try:
        yield
    except BaseException as error:
        if not isinstance(error, Exception | KeyboardInterrupt) and not lease.lost_reason():
            logger.warning(
                "the job of lock %r was ended by %s, so the next caller runs it again; "
                "to end a job early as done, return from it",
                lease.name,
                type(error).__name__,
                extra=log_extra(lease.name),
            )
        raise


def run_job(job: Job, lease: Lease, *, is_periodic: bool = False) -> None:
    """Runs a job in the scope of its lease, and marks it as done, now or at the commit."""
    with _warn_of_silent_exit(lease), CommitGuard(lease):
        result = job(*job_arguments(job, lease))
        refuse_deferred_work(job, result)
        if is_periodic:
            refuse_unstarted_generator(result)
    if not _kept.postpone_mark(lease):
        _greenlets.call(lease._native.mark_done, lease._native.begin_mark_done)
