"""The asynchronous `Client`, and `connect`, which creates it."""

import builtins
import inspect
from collections.abc import Callable, Coroutine, Generator, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Never, overload

from fencelock import _native
from fencelock._api import _own_api, _servers
from fencelock._api._base import ClientBase
from fencelock._arguments import _hints
from fencelock._arguments._options import (
    DEFAULT_GROUP,
    DEFAULT_TTL,
    Duration,
    Pem,
    check_bool,
    check_count,
    check_name,
    check_str,
    lock_options,
    tls_parts,
    to_seconds,
)
from fencelock._arguments._templates import LockName
from fencelock._every import NO_JOB, AsyncDecorator, async_decorator, periodic_lock
from fencelock._inspection import Inspection, to_inspection
from fencelock._locked import locked_async
from fencelock._process._credentials import CredentialsFunction, RunCoroutine
from fencelock._redis._clients import RedisClient
from fencelock._redis._connecting import check_keys, check_lazily
from fencelock._redis._probes import run_check_async
from fencelock._transactions import _kept
from fencelock.aio._credentials import LoopRunner
from fencelock.aio._entering import Entering
from fencelock.aio._port import run_operation, run_uncancellable
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock, OnLoss, check_on_loss
from fencelock.aio.recipes import Election, Job, Locks, run_if_due, run_once
from fencelock.errors import FencelockError
from fencelock.recipes import once_lock, to_locks


@overload
def connect(
    url: str | RedisClient | None = ...,
    *,
    prefix: str | None = ...,
    connect_timeout: Duration | None = ...,
    response_timeout: Duration | None = ...,
    recovery_pause: Duration | None = ...,
    danger_accept_unsafe_server: bool = ...,
    tls_ca: Pem | None = ...,
    tls_cert: Pem | None = ...,
    tls_key: Pem | None = ...,
    tls_server_name: str | None = ...,
    tls_min_version: str | None = ...,
    danger_accept_invalid_certs: bool | None = ...,
    credentials: CredentialsFunction | None = ...,
    lazy: Literal[False] = ...,
) -> Entering[Client]: ...


@overload
def connect(
    url: str | RedisClient | None = ...,
    *,
    prefix: str | None = ...,
    connect_timeout: Duration | None = ...,
    response_timeout: Duration | None = ...,
    recovery_pause: Duration | None = ...,
    danger_accept_unsafe_server: bool = ...,
    tls_ca: Pem | None = ...,
    tls_cert: Pem | None = ...,
    tls_key: Pem | None = ...,
    tls_server_name: str | None = ...,
    tls_min_version: str | None = ...,
    danger_accept_invalid_certs: bool | None = ...,
    credentials: CredentialsFunction | None = ...,
    lazy: Literal[True],
) -> Client: ...


def connect(
    url: str | RedisClient | None = None,
    *,
    prefix: str | None = None,
    connect_timeout: Duration | None = None,
    response_timeout: Duration | None = None,
    recovery_pause: Duration | None = None,
    danger_accept_unsafe_server: bool = False,
    tls_ca: Pem | None = None,
    tls_cert: Pem | None = None,
    tls_key: Pem | None = None,
    tls_server_name: str | None = None,
    tls_min_version: str | None = None,
    danger_accept_invalid_certs: bool | None = None,
    credentials: CredentialsFunction | None = None,
    lazy: bool = False,
) -> Entering[Client] | Client:
    """Connects to a server. Await the call, or use it in `async with`.

    The arguments are those of `fencelock.connect`. With `lazy=True`, the call returns the client
    without `await`, and needs neither a server nor an event loop. Use that at import time.

    An `async def` as `credentials` runs in the event loop of this call. If there is none, or it has
    stopped, the function runs in another loop that uses fencelock.

    Returns:
        A client for any number of locks, tasks and event loops. Close it at the end, or use
        `async with`.

    Raises:
        UnsupportedError: The event loop can't watch descriptors.
        FencelockError: The same errors as `fencelock.connect`.

    Examples:
        >>> import asyncio
        >>> async def main() -> None:
        ...     async with connect(prefix="billing:") as client:
        ...         print(await client.inspect("orders"))
        >>> asyncio.run(main())
        Inspection(name='orders', holders=(), waiters=0)
    """
    # The program may have imported this function from its module.
    _own_api.attach_hooks()
    tls = tls_parts(
        tls_ca, tls_cert, tls_key, tls_server_name, tls_min_version, danger_accept_invalid_certs
    )
    server = _servers.resolve(url, tls, has_prefix=prefix is not None)
    client = Client._open(
        server.url,
        prefix,
        connect_timeout,
        response_timeout,
        server.tls,
        lazy=True,
        credentials=credentials,
        provider=server.provider,
        recovery_pause=recovery_pause,
        danger_accept_unsafe_server=danger_accept_unsafe_server,
    )
    if not check_bool(lazy, "lazy"):
        return Entering(_connect(client, url))
    check_lazily(url, client)
    return client


async def _connect(client: Client, given: object) -> Client:
    await run_operation(client._native.begin_connect)
    try:
        await run_check_async(check_keys(given, client), run_operation)
    except FencelockError:
        await client.close()
        raise
    return client


# Python shows this name in its "coroutine was never awaited" warning.
_connect.__qualname__ = "fencelock.aio.connect"


class Client(ClientBase):
    """A connection to one lock server, from which locks are created. `connect` returns it.

    This is `fencelock.Client` for asyncio, trio and anyio. Create one client for each server, and
    share it: any task, event loop and thread may use it. Leases are renewed outside the event
    loop, so a blocked loop does not lose them.

    `close` releases every lease. The end of an `async with` block calls it, and the interpreter's
    exit closes a client that is still open. After a `fork`, the child's copy reconnects at its
    first use, and the leases stay with the parent. A client can't be pickled or copied.

    Examples:
        >>> import asyncio
        >>> import fencelock.aio
        >>> async def main() -> None:
        ...     async with fencelock.aio.connect() as client:  # the URL from FENCELOCK_URL
        ...         async with client.lock("orders", label="worker-1"):
        ...             print((await client.inspect("orders")).holder.label)
        >>> asyncio.run(main())
        worker-1
    """

    __slots__ = ()

    _display_name = "fencelock.aio.Client"
    _is_async = True

    @staticmethod
    def _coroutine_runner() -> RunCoroutine:
        return LoopRunner()

    def lock(
        self,
        name: str,
        *,
        ttl: Duration = DEFAULT_TTL,
        renew: bool = True,
        max_hold: Duration | None = None,
        label: str = "",
        group: str = DEFAULT_GROUP,
        min_replicas: int = 0,
        shared: bool = False,
        slots: int | None = None,
        linger: Duration | None = None,
        confirm_release: bool = True,
        outlast_outage: bool = False,
        until_commit: bool = True,
        on_lost: Callable[[Lease], object] | None = None,
        on_loss: OnLoss = "cancel",
        **refused: Never,
    ) -> Lock:
        """Creates a lock object, without acquiring it or contacting the server.

        Args:
            name: 1 to 512 bytes in UTF-8.
            ttl: How many seconds a lease lasts without renewal, and so how long a crashed holder
                blocks others: 0.05 to 3600, without `renew` to 86400. Default 10, on Kubernetes 30.
            renew: Whether the lease is renewed in the background, at each third of its TTL.
                Without renewal, the lease ends after its TTL. Default True.
            max_hold: The longest time that a lease is held, in seconds. Then the lease is lost, and
                the lock is free. Default: no limit.
            label: A description of the holder that `inspect` shows, at most 128 bytes. If it is
                empty, `inspect` shows the host and the process id.
            group: The group under which the lock's metrics are reported, such as "orders": 1 to 64
                bytes, with no ids in it. A process distinguishes up to 100 groups. Default
                "default".
            min_replicas: How many Redis replicas must have the lock before it is granted. With
                fewer, the lock is released, and `UnavailableError` says how many had it. Renewals
                need as many replicas. Default 0.
            shared: Whether others may hold the lock too if they also set `shared`: a read-write
                lock. Without `shared`, one writer holds it alone. Default False.
            slots: How many holders may have the lock at a time, 1 to 1024: a semaphore.
                `lease.slot` is a holder's slot. By default, one client holds the lock alone.
            linger: How many seconds this client may keep the lock for its own tasks while another
                client waits: 0.001 to 1, such as 0.02. The next task gets the lock in
                microseconds. By default, each release goes to the server.
            confirm_release: Whether the end of an `async with` waits for the server's response.
                Without that wait, a critical section takes one round trip instead of two. A loss
                that only the response shows is then logged, not raised. `release()` always waits.
                Default True.
            outlast_outage: Whether a wait without a timeout continues through an outage of any
                length. Default False: it raises `UnavailableError` after 30 s without the server.
            until_commit: Whether a lock that is released inside a transaction of
                SQLAlchemy stays held until that transaction ends. Turn it off for a
                lock that protects no rows: its waits then have no default timeout. Default True.
            on_lost: A function that is called with each lost lease, as by `Lease.on_lost`.
            on_loss: With `"cancel"`, a lost lease cancels the body of its `async with`. With
                `"event"` the block continues, and has to check the lease. Default `"cancel"`.
            refused: Unsupported arguments of redis-py's `lock`. The error says what to write
                instead.

        Raises:
            InvalidArgumentError: The name or an option can't be used.
        """
        if refused:
            _hints.reject_keywords("lock()", name, refused, _hints.CLIENT_LOCK)
        options = lock_options(
            ttl,
            renew,
            max_hold,
            label,
            group,
            min_replicas,
            shared,
            slots,
            linger,
            confirm_release,
            outlast_outage,
            until_commit,
        )
        lock = object.__new__(Lock)
        lock._on_loss = check_on_loss(on_loss, name)
        lock._initialize(self, name, options, on_lost)
        return lock

    def locked[**P, R](
        self,
        name: LockName,
        *,
        timeout: Duration | None = None,
        until_commit: bool | None = True,
        **options: Any,  # noqa: ANN401 -- those of `lock`
    ) -> Callable[[Callable[P, Coroutine[Any, Any, R]]], Callable[P, Coroutine[Any, Any, R]]]:
        """Returns a decorator: each call holds the lock that its arguments name.

        `fencelock.aio.current_lease()` gives the function its lease. Write this decorator above one
        that commits, so that the lock outlasts the transaction. `fencelock.Client.locked` has the
        rules for lock names, and for work that would run after the release.

        Args:
            name: A template with the function's parameters, such as `"invoice-{id}"` or
                `"invoice-{order.id}"`. A value must not be None or a set, nor print as its address.
                The name may also be a function that takes the same arguments.
            timeout: The longest wait in seconds; 0 makes one attempt. Default: as in `acquire`.
            until_commit: As in `lock`. None stands for the default, True.
            options: Options of `lock`, such as `ttl` and `shared`.

        Raises:
            InvalidArgumentError: The template or an option can't be used. A call raises it if its
                arguments give no valid name, and also raises the errors of `Lock.acquire`.
        """
        options["until_commit"] = until_commit
        return locked_async(lambda filled: self.lock(filled, **options), name, timeout)

    def adopt(
        self,
        text: str,
        **options: Any,  # noqa: ANN401 -- those of `lock`
    ) -> Entering[Lease]:
        """Takes over the lease that `Lease.detach` has turned into this text.

        The new lease has a greater fencing token, and no waiter gets the lock in between. A text
        works only once. Await the call, or use it in `async with`. If the call is cancelled after
        the server has passed the lease on, the lock is released.

        Args:
            text: The result of `detach`, from a client with the same store and prefix.
            options: Options of `lock`, such as `ttl`, `label` and `on_lost`.

        Raises:
            LockLostError: The lease has ended, or was adopted before. The reason is `refused`.
            InvalidArgumentError: The text is damaged or has another prefix, or an option is wrong.
            UnsupportedError: The store is ZooKeeper, or `shared`, `slots` or `linger` is set.
            FencelockError: The same errors as `Lock.try_acquire`. After an `UnavailableError`, call
                again with the same text.
        """
        lock = self.lock(_native.detached_name(check_str(text, "the text")), **options)
        lock._native = lock._native.adopting(text)
        return lock.acquire(0)

    def lock_all(self, locks: Iterable[Lock | str]) -> Locks:
        """Combines several locks into one object that acquires all of them, or none.

        `async with client.lock_all([a, b]) as (x, y):` gives a lease for each. Callers can't
        deadlock, in whatever order they name the locks.

        Args:
            locks: 1 to 10,000 different locks, also of other clients. A name stands for
                `client.lock(name)`. To remove duplicates, give `set(names)`.

        Raises:
            InvalidArgumentError: A lock is named twice, or there are no locks, or too many.
        """
        return Locks(to_locks(locks, self.lock))

    def election(
        self,
        name: str,
        *,
        label: str = "",
        group: str = DEFAULT_GROUP,
        ttl: Duration = DEFAULT_TTL,
        outlast_outage: bool = False,
        until_commit: bool = True,
        on_lost: Callable[[Lease], object] | None = None,
    ) -> Election:
        """Creates a leader election, in which the holder of the lock `name` is the leader.

        The arguments and errors are those of `fencelock.Client.election`.
        """
        lock = self.lock(
            name,
            label=label,
            group=group,
            ttl=ttl,
            outlast_outage=outlast_outage,
            until_commit=until_commit,
            on_lost=on_lost,
        )
        return Election(self, lock)

    async def once(
        self,
        name: str,
        tick: str,
        job: Job,
        *,
        timeout: Duration | None = None,
        label: str = "",
        group: str = DEFAULT_GROUP,
        ttl: Duration = DEFAULT_TTL,
        keep: Duration | None = None,
        until_commit: bool = True,
    ) -> bool:
        """Runs a job on one host of many, once for each tick. Returns whether it ran here.

        The arguments and errors are those of `fencelock.Client.once`, except that `job` may be a
        coroutine function. A lost lease cancels the job. If the call is cancelled before the job is
        recorded as done, the next host runs it.

        Examples:
            >>> import asyncio
            >>> async def write() -> None:
            ...     print("written")
            >>> async def main() -> None:
            ...     async with connect() as client:
            ...         print(await client.once("summary", "2026-12-17T02:00", write))
            ...         print(await client.once("summary", "2026-12-17T02:00", write))
            >>> asyncio.run(main())
            written
            True
            False
        """
        lock = once_lock(
            self.lock(name, label=label, group=group, ttl=ttl, until_commit=until_commit),
            tick,
            keep,
        )
        return await run_once(lock, job, timeout)

    @overload
    def every(
        self,
        name: str,
        period: Duration,
        job: Job,
        *,
        label: str = ...,
        group: str = ...,
        ttl: Duration = ...,
        max_hold: Duration | None = ...,
        until_commit: bool = ...,
    ) -> Coroutine[Any, Any, bool]: ...

    @overload
    def every(
        self,
        name: LockName,
        period: Duration,
        *,
        label: str = ...,
        group: str = ...,
        ttl: Duration = ...,
        max_hold: Duration | None = ...,
        until_commit: bool = ...,
    ) -> AsyncDecorator: ...

    # Unless this method is marked as a coroutine function, a scheduler that is given it calls it in
    # a thread and never awaits the result, so the job never runs.
    @inspect.markcoroutinefunction
    def every(
        self,
        name: LockName,
        period: Duration,
        job: Job = NO_JOB,
        *,
        label: str = "",
        group: str = DEFAULT_GROUP,
        ttl: Duration = DEFAULT_TTL,
        max_hold: Duration | None = None,
        until_commit: bool = True,
    ) -> Coroutine[Any, Any, bool] | AsyncDecorator:
        """Runs a periodic job on one host in each period. Without `job`, returns a decorator.

        Await the result, which says whether the job ran here. The arguments and errors are those of
        `fencelock.Client.every`, except that the job may be a coroutine function. A lost lease
        cancels the job. If the call is cancelled during the job, the next caller runs it.

        Examples:
            >>> import asyncio
            >>> async def clean() -> None:
            ...     print("cleaned")
            >>> async def main() -> None:
            ...     async with connect() as client:
            ...         print(await client.every("tidy", 600, clean))
            ...         print(await client.every("tidy", 600, clean))
            >>> asyncio.run(main())
            cleaned
            True
            False
        """

        def create(filled: str) -> Lock:
            lock = self.lock(
                filled,
                label=label,
                group=group,
                ttl=ttl,
                max_hold=max_hold,
                until_commit=until_commit,
            )
            return periodic_lock(lock, period)

        if job is NO_JOB:
            return async_decorator(create, name, run_if_due)
        return run_if_due(create(check_name(name)), job)

    async def inspect(self, name: str) -> Inspection:
        """Returns the holders of a lock and the number of waiters. It does not change the lock.

        Raises:
            InvalidArgumentError: The name can't be used.
            UnavailableError: The server can't be reached.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            BackendError: The server responded with an error.
        """
        return to_inspection(
            name, await run_operation(self._native.begin_inspect, check_str(name, "the name"))
        )

    async def list(self, pattern: str = "*", *, limit: int = 1000) -> builtins.list[Inspection]:
        """Returns the locks that any client holds or waits for, sorted by name.

        On Redis it scans all keys in small steps, whatever the pattern. It omits locks that only
        other libraries use, and markers of finished jobs unless the pattern ends with `:done`.

        Args:
            pattern: Is compared with names without the client's prefix. `*` stands for any text,
                `?` for one character, and nothing else is special.
            limit: How many locks to return at most.

        Raises:
            FencelockError: The same errors as `inspect`, also if Redis refuses `SCAN`.
        """
        pattern, limit = check_str(pattern, "the pattern"), check_count(limit, "limit")
        locks = await run_operation(self._native.begin_list_locks, pattern, limit)
        return [to_inspection(*lock) for lock in locks]

    async def force_release(self, name: str) -> bool:
        """Takes a lock away from its holder, and hands it to the first waiter.

        Use it when a holder hangs, and in tests of a lost lease. The holder loses its lease at
        once, with the reason `refused`, but its code keeps running. Only a check of the fencing
        token rejects its late writes.

        Returns:
            Whether the lock was held, also by a client of another library.

        Raises:
            InvalidArgumentError: The name can't be used.
            UnavailableError: The server can't be reached. If the error is `ambiguous`, the holder
                may have lost the lock. Inspect the lock before you call again: otherwise the next
                holder loses it, too.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            BackendError: The server responded with an error.
        """
        forced: bool = await run_operation(
            self._native.begin_force_release, check_str(name, "the name")
        )
        return forced

    async def close(self, grace: Duration = 0) -> None:
        """Ends every wait, releases every lease and closes the connections.

        Waits end with `ClosedError`, and leases are lost with the reason `closed`. After the
        grace, the call gives up once the server has confirmed no release for about 1 s. A cancelled
        call still closes the client. A second call can only shorten the grace.

        Inside a database transaction, a client with leases is closed when the transaction ends.

        Args:
            grace: How many seconds running work may continue. No new lock is acquired, and leases
                are renewed until their holders release them. Default 0. Inside an `async with` that
                holds a lock of this client, the call returns at once. The interpreter then waits at
                its exit.

        Raises:
            InvalidArgumentError: The grace is not a duration of 0 or more.

        Examples:
            >>> import asyncio
            >>> async def main() -> None:
            ...     client = await connect()
            ...     await client.close(grace=20)  # returns at once: nothing is held
            >>> asyncio.run(main())
        """
        limit = to_seconds(grace, "grace")
        if _kept.postpone_close(self, limit):
            return
        if limit and self._is_used_by_caller():
            self._begin_close(limit)
            return
        # Without a grace period, closing only releases, so it can defer a cancellation. With
        # one it may take long, so the wait must be cancellable.
        await (run_operation if limit else run_uncancellable)(self._native.begin_close, limit)

    async def aclose(self) -> None:
        """Closes the client as `close` does, under asyncio's usual name."""
        await self.close()

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.
        __exit__ = _hints.async_only("fencelock.aio.Client")

    def __await__(self) -> Generator[Any, Any, Client]:
        """Returns the client itself, so `await connect(...)` also works with `lazy=True`."""
        return self.__aenter__().__await__()

    async def __aenter__(self) -> Client:
        """Returns the client itself."""
        return self

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Closes the client."""
        await self.close()
