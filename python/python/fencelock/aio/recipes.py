"""Uses of locks in asyncio: several at once, an election, and a job that runs once."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Iterable
from contextlib import AsyncExitStack
from types import TracebackType
from typing import TYPE_CHECKING, Self

from fencelock._no_gil import NO_GIL
from fencelock._options import Duration, callback, time_to_wait
from fencelock._scopes import Entries, Origin, Place, begin_scope, here, statement
from fencelock.aio._entering import Entering
from fencelock.aio._port import current_task, outcome
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock
from fencelock.recipes import LocksBase, arguments

if TYPE_CHECKING:
    from fencelock.aio.client import Client
    from fencelock.client import Holder


class Leases(tuple[Lease, ...]):
    """The leases of several locks, in the order of the locks.

    Each lease can be released or lost by itself. An `async with` releases all of them at its end.
    If one is lost, the body of the `async with` is cancelled.
    """

    __slots__ = ()

    def is_held(self) -> bool:
        """Whether all leases are held at this moment."""
        return all(lease.is_held() for lease in self)

    async def release(self) -> None:
        """Releases all leases.

        Raises:
            LockLostError: A lease was lost before.
            NotHeldError: A lease was released before.
            UnavailableError: The server did not confirm a release.
        """
        async with AsyncExitStack() as stack:
            for lease in self:
                stack.push_async_callback(lease.release)

    async def __aenter__(self) -> Self:
        """Returns the leases themselves, if they are held.

        Raises:
            LockLostError: A lease was lost.
            NotHeldError: A lease was released.
        """
        # No body begins before all are checked, as only `__aexit__` ends a scope of trio.
        for lease in self:
            lease.check()
        task = current_task()
        for lease in self:
            begin_scope(lease, here(task))
            lease._begin_body(task)
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the leases, unless the body has.

        Raises:
            LockLostError: A lease was lost, and nothing else ended the body.
        """
        stack = AsyncExitStack()
        for lease in self:
            stack.push_async_exit(lease)
        await stack.__aexit__(exc_type, exc, traceback)


class Locks(LocksBase[Lock]):
    """Several locks that are held together: all or none. `Client.lock_all` makes it.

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
        """Made by `Client.lock_all` only."""
        super().__init__(Lock, locks)
        self._entries: Entries[Leases] = Entries(self._first.name)

    def acquire(self, timeout: Duration | None = None) -> Entering[Leases]:
        """Acquires all locks. Await the call, or enter it by `async with`.

        Args:
            timeout: The longest wait for all locks together, in seconds; 0 makes one attempt.
                Default: no limit.

        Returns:
            The leases, in the order of the locks.

        Raises:
            FencelockError: As `Lock.acquire`. The error names the lock that was taken, and no lock
                is held.
        """
        return Entering(self._acquire(time_to_wait(timeout), None))

    async def _acquire(self, limit: float | None, place: Place | None) -> Leases:
        if limit != 0:
            self._refuse_inner(limited=True)
        return self._with_others(await self._first._acquire(limit, place), place)

    async def try_acquire(self) -> Leases | None:
        """Acquires all locks if they are free at this moment.

        Returns:
            The leases, or None if another client holds one of the locks or waits for it.

        Raises:
            FencelockError: As `Lock.try_acquire`.
        """
        first = await self._first.try_acquire()
        return None if first is None else self._with_others(first, None)

    def _with_others(self, first: Lease, place: Place | None) -> Leases:
        leases = [first]
        for lock in self._locks[1:]:
            native = first._native.take_other()
            if native is not None:
                leases.append(lock._held(native, place))
        return Leases(leases)

    async def __aenter__(self) -> Leases:
        """Acquires all locks, and waits as `acquire()` without a timeout does.

        Raises:
            FencelockError: As `acquire`.
        """
        frame, task = statement(sys._getframe().f_back), current_task()
        leases = await self._acquire(None, here(task))
        for lease in leases:
            lease._begin_body(task)
        self._entries.inside.append((frame, leases, Origin(frame) if NO_GIL else None))
        return leases

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the leases of this `async with`.

        Raises:
            LockLostError: A lease was lost, and nothing else ended the body.
        """
        entry = self._entries.entry()
        self._entries.end(entry)
        await entry[1].__aexit__(exc_type, exc, traceback)


class Election:
    """An election. The holder of its lock leads. `Client.election` makes it.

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

    __slots__ = ("_client", "_lock")

    def __init__(self, client: Client, lock: Lock) -> None:
        """Made by `Client.election` only."""
        self._client = client
        self._lock = lock

    def campaign(self, timeout: Duration | None = None) -> Entering[Lease]:
        """Waits until this candidate leads. Await the call, or enter it by `async with`.

        The candidate leads for as long as it holds the lease. It is notified of a loss before
        another one leads: `Lease.on_lost`, `Lease.check`.

        Args:
            timeout: The longest wait in seconds. Default: no limit.

        Raises:
            FencelockError: As `Lock.acquire`.
        """
        return self._lock.acquire(timeout)

    async def leader(self) -> Holder | None:
        """Returns the current leader; None if there is none.

        Raises:
            FencelockError: As `Client.inspect`.
        """
        holders = (await self._client.inspect(self._lock.name)).holders
        return holders[0] if holders else None


Job = Callable[[], object] | Callable[[Lease], object]
"""A function, async or not, that is called with the lease, if it needs an argument."""


async def run_once(lock: Lock, job: Job, timeout: Duration | None) -> bool:
    """Runs a job, unless it was done. Returns whether the job ran here."""
    callback(job, "the job", may_be="a coroutine function")
    async with lock.acquire(timeout) as lease:
        if lease._native.is_done:
            return False
        answer = job(*arguments(job, lease))
        if inspect.isawaitable(answer):
            await answer
        await outcome(lease._native.begin_mark_done)
    return True
