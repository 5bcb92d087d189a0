"""Uses of locks: several at once, an election, and a job that runs once."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from itertools import islice
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, Self, TypeVar

from fencelock import _green, _native
from fencelock._no_gil import NO_GIL
from fencelock._options import Duration, callback, optional_seconds, text, time_to_wait
from fencelock._scopes import Entries, Origin, Place, here, refuse_inner
from fencelock._shared import LeaseBase, LockBase
from fencelock.errors import InvalidArgumentError, LockLostError
from fencelock.lease import Lease, leave
from fencelock.lock import Lock

if TYPE_CHECKING:
    from fencelock.client import Client, Holder

LockT = TypeVar("LockT", bound=LockBase[Any])
LeaseT = TypeVar("LeaseT", bound=LeaseBase)


class LocksBase(Generic[LockT]):
    """Several locks that are acquired together."""

    __slots__ = ("_first", "_locks")

    def __init__(self, kind: type[LockT], locks: Iterable[LockT]) -> None:
        """Made by `Client.lock_all` only."""
        # The iterable may be endless. The engine refuses more than 100 locks.
        self._locks = tuple(islice(locks, 101))
        for lock in self._locks:
            if not isinstance(lock, kind):
                raise InvalidArgumentError(
                    f"lock_all() was given {lock!r}; give locks of this client, or of another "
                    f"one of {kind.__module__.removesuffix('.lock')}: client.lock(name)"
                )
        if not self._locks:
            raise InvalidArgumentError("lock_all() was given no locks; give at least one")
        first, *others = self._locks
        # The first lock acquires all of them, and its lease has those of the others.
        self._first = first._taking(first._native.with_others([lock._native for lock in others]))
        self._first._others = tuple(others)

    def _refuse_inner(self, *, limited: bool) -> None:
        """Refuses a wait if the caller holds one of these locks in a scope."""
        for lock in self._locks:
            refuse_inner(lock._key, limited=limited)

    def __repr__(self) -> str:
        """Shows the names."""
        return f"<{type(self).__name__} {', '.join(repr(lock.name) for lock in self._locks)}>"


class Leases(tuple[Lease, ...]):
    """The leases of several locks, in the order of the locks.

    Each lease can be released or lost by itself. A `with` releases all of them at its end.
    """

    __slots__ = ()

    def is_held(self) -> bool:
        """Whether all leases are held at this moment."""
        return all(lease.is_held() for lease in self)

    def release(self) -> None:
        """Releases all leases.

        Raises:
            LockLostError: A lease was lost before.
            NotHeldError: A lease was released before.
            UnavailableError: The server did not confirm a release.
        """
        with ExitStack() as stack:
            for lease in self:
                stack.callback(lease.release)

    def _leave(self) -> None:
        """Releases at the end of a scope."""
        with ExitStack() as stack:
            for lease in self:
                stack.callback(leave, lease._leave, None)

    @_native.Entering
    def __enter__(self) -> Self:
        """Returns the leases themselves, if they are held.

        Raises:
            LockLostError: A lease was lost.
            NotHeldError: A lease was released.
        """
        for lease in self:
            lease.__enter__()
        return self

    @_native.Leaving
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the leases, unless the body has.

        Raises:
            LockLostError: The body ended well, but a lease was lost.
        """
        leave(self._leave, exc)


class Locks(LocksBase[Lock]):
    """Several locks that are held together: all or none. `Client.lock_all` makes it.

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
        """Made by `Client.lock_all` only."""
        super().__init__(Lock, locks)
        self._entries: Entries[Leases] = Entries(self._first.name)

    def acquire(self, timeout: Duration | None = None) -> Leases:
        """Acquires all locks, and waits in the queue of each that is taken.

        Args:
            timeout: The longest wait for all locks together, in seconds; 0 makes one attempt.
                Default: no limit.

        Returns:
            The leases, in the order of the locks.

        Raises:
            FencelockError: As `Lock.acquire`. The error names the lock that was taken, and no lock
                is held.
        """
        return self._acquire(time_to_wait(timeout), None)

    def _acquire(self, limit: float | None, place: Place | None) -> Leases:
        if limit != 0:
            self._refuse_inner(limited=limit is not None)
        return self._with_others(self._first._take(limit, place), place)

    def try_acquire(self) -> Leases | None:
        """Acquires all locks if they are free at this moment.

        Returns:
            The leases, or None if another client holds one of the locks or waits for it.

        Raises:
            FencelockError: As `Lock.try_acquire`.
        """
        first = self._first._try_take(None, None)
        return None if first is None else self._with_others(first, None)

    def _with_others(self, first: Lease, place: Place | None) -> Leases:
        leases = [first]
        for lock in self._locks[1:]:
            native = first._native.take_other()
            if native is not None:
                leases.append(lock._held(native, place))
        all_of_them, natives = Leases(leases), [lease._native for lease in leases[1:]]
        # All leases become the caller's in one step, as in `Lock._acquire`.
        first._native.handed_over_with = natives
        return all_of_them

    def __enter__(self) -> Leases:
        """Acquires all locks, and waits as `acquire()` without a timeout does.

        Raises:
            FencelockError: As `acquire`.
        """
        frame, inside = sys._getframe().f_back, self._entries.inside
        origin = Origin(frame) if NO_GIL else None
        leases = self._acquire(None, here())
        # As in `Lock.__enter__`.
        inside += [(frame, leases, origin)]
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
            LockLostError: The body ended well, but a lease was lost.
        """
        entry = self._entries.entry()
        try:
            leave(entry[1]._leave, exc)
        except LockLostError:
            self._entries.end(entry)
            raise
        self._entries.end(entry)


class Election:
    """An election. The holder of its lock leads. `Client.election` makes it.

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

    __slots__ = ("_client", "_lock")

    def __init__(self, client: Client, lock: Lock) -> None:
        """Made by `Client.election` only."""
        self._client = client
        self._lock = lock

    def campaign(self, timeout: Duration | None = None) -> Lease:
        """Waits until this candidate leads.

        The candidate leads for as long as it holds the lease. It is notified of a loss before
        another one leads: `Lease.on_lost`, `Lease.check`.

        Args:
            timeout: The longest wait in seconds. Default: no limit.

        Raises:
            FencelockError: As `Lock.acquire`.
        """
        return self._lock.acquire(timeout)

    def leader(self) -> Holder | None:
        """Returns the current leader; None if there is none.

        Raises:
            FencelockError: As `Client.inspect`.
        """
        holders = self._client.inspect(self._lock.name).holders
        return holders[0] if holders else None


Job = Callable[[], object] | Callable[[Lease], object]
"""A function that is called with the lease, if it needs an argument."""


def arguments(job: Callable[..., object], lease: LeaseT) -> tuple[LeaseT, ...]:
    """Returns a job's arguments: the lease, if the job has a parameter."""
    try:
        inspect.signature(job).bind()
    except TypeError:
        return (lease,)
    except ValueError:  # Python can't read this signature.
        pass
    return ()


def once_lock(lock: LockT, tick: str, keep: Duration | None) -> LockT:
    """Makes the lock of a job that runs once for each tick."""
    keep = optional_seconds(keep, "keep")
    return lock._taking(lock._native.once(text(tick, "the tick"), keep))


def run_once(lock: Lock, job: Job, timeout: Duration | None) -> bool:
    """Runs a job, unless it was done. Returns whether the job ran here."""
    callback(job, "the job")
    lock._patience = time_to_wait(timeout)
    with lock as lease:
        if lease._native.is_done:
            return False
        job(*arguments(job, lease))
        _mark_done(lease._native)
    return True


def _mark_done(lease: _native.Lease) -> None:
    hub = _green.here()
    if hub is None:
        lease.mark_done()
    else:
        hub.run(lease.begin_mark_done)
