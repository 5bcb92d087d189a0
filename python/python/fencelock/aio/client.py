"""A client for asyncio: the connection to the server of one URL."""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Never, overload

from fencelock import _hints, _native, _servers
from fencelock._options import (
    DEFAULT_GROUP,
    Duration,
    Pem,
    flag,
    seconds,
    text,
    tls_parts,
)
from fencelock._redis_clients import RedisClient
from fencelock._shared import ClientBase
from fencelock.aio._entering import Entering
from fencelock.aio._port import outcome, unswerving
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock, OnLoss
from fencelock.aio.recipes import Election, Job, Locks, run_once
from fencelock.client import Inspection, inspection
from fencelock.recipes import once_lock


@overload
def connect(
    url: str | RedisClient | None = ...,
    *,
    prefix: str | None = ...,
    connect_timeout: Duration | None = ...,
    response_timeout: Duration | None = ...,
    tls_ca: Pem | None = ...,
    tls_cert: Pem | None = ...,
    tls_key: Pem | None = ...,
    tls_server_name: str | None = ...,
    tls_min_version: str | None = ...,
    danger_accept_invalid_certs: bool | None = ...,
    lazy: Literal[False] = ...,
) -> Entering[Client]: ...


@overload
def connect(
    url: str | RedisClient | None = ...,
    *,
    prefix: str | None = ...,
    connect_timeout: Duration | None = ...,
    response_timeout: Duration | None = ...,
    tls_ca: Pem | None = ...,
    tls_cert: Pem | None = ...,
    tls_key: Pem | None = ...,
    tls_server_name: str | None = ...,
    tls_min_version: str | None = ...,
    danger_accept_invalid_certs: bool | None = ...,
    lazy: Literal[True],
) -> Client: ...


def connect(
    url: str | RedisClient | None = None,
    *,
    prefix: str | None = None,
    connect_timeout: Duration | None = None,
    response_timeout: Duration | None = None,
    tls_ca: Pem | None = None,
    tls_cert: Pem | None = None,
    tls_key: Pem | None = None,
    tls_server_name: str | None = None,
    tls_min_version: str | None = None,
    danger_accept_invalid_certs: bool | None = None,
    lazy: bool = False,
) -> Entering[Client] | Client:
    """Connects to a server. Await the call, or enter it by `async with`.

    Args:
        url: A URL such as `redis://user:password@host:6379/0`, `rediss://...` for TLS,
            `redis+unix:///path?db=0`, `postgres://user@host/database` or
            `zookeeper://h1,h2,h3/path`. Without a server, use `file:PATH` (all processes of this
            machine), `file:` (the user's own file) or `memory:` (this process). Default: the
            environment variable `FENCELOCK_URL`. Or a client, a pool or a cluster of redis-py or
            valkey-py: its address, database, login and TLS options are used, but not its
            connections. TLS options of this call win.
        prefix: A text before every lock's name in the key. Clients with different prefixes don't
            exclude each other. Default none.
        connect_timeout: How many seconds connecting may take. Default 5.
        response_timeout: How many seconds an answer may take. Default 5.
        tls_ca: The CA certificates to trust instead of the system's: a file's path, or PEM as
            bytes. TLS options need a `rediss://`, `postgres://` or `zookeeper+tls://` URL, and are
            refused with others. The URL can also have each of them, under the same name and with
            file paths.
        tls_cert: The client certificate with its chain. It needs `tls_key`.
        tls_key: The certificate's private key, not encrypted.
        tls_server_name: The name that the server's certificate must be for. Default: the URL's
            host.
        tls_min_version: The oldest version of TLS to speak, "1.2" or "1.3". Default "1.2".
        danger_accept_invalid_certs: Whether to accept any certificate. Anybody on the way can then
            read the password and grant locks, so only use it to try things out. Default False.
        lazy: Whether to connect at the first use of a lock. Use it for a client that is made at
            import, without a server or an event loop. The call then returns the client without
            `await`. URL and options are checked at once. Default False.

    Returns:
        A client for any number of locks, tasks and event loops. Close it at the end, or use
        `async with`.

    Raises:
        InvalidArgumentError: The URL is missing, or the URL or an option can't be used.
        UnavailableError: The server can't be reached, or its certificate is not accepted.
        DeniedError: The server refuses the password, the user or the client certificate.
        UnsupportedError: The event loop can't watch descriptors.

    Examples:
        >>> import asyncio
        >>> async def main() -> None:
        ...     async with connect(prefix="billing:") as client:
        ...         print(await client.inspect("orders"))
        >>> asyncio.run(main())
        Inspection(name='orders', holders=(), waiters=0)
    """
    tls = tls_parts(
        tls_ca, tls_cert, tls_key, tls_server_name, tls_min_version, danger_accept_invalid_certs
    )
    server = _servers.resolve(url, tls)
    client = Client._open(
        server.url, prefix, connect_timeout, response_timeout, server.tls, lazy=True
    )
    return client if flag(lazy, "lazy") else Entering(_connected(client))


async def _connected(client: Client) -> Client:
    await outcome(client._native.begin_connect)
    return client


# Python shows this name when it warns that nobody awaited the call.
_connected.__qualname__ = "fencelock.aio.connect"


class Client(ClientBase):
    """The connection to one server, and the source of locks. `connect` makes it.

    Any event loop and thread may use a client. After a `fork`, the child's copy connects again at
    its first use, and leases stay with the parent. An `async with` closes the client at its end.
    """

    __slots__ = ()

    _title = "fencelock.aio.Client"

    def lock(
        self,
        name: str,
        *,
        ttl: Duration = _native.DEFAULT_TTL,
        renew: bool = True,
        max_hold: Duration | None = None,
        label: str = "",
        group: str = DEFAULT_GROUP,
        min_replicas: int = 0,
        shared: bool = False,
        slots: int | None = None,
        linger: Duration | None = None,
        confirm_release: bool = True,
        on_lost: Callable[[Lease], object] | None = None,
        on_loss: OnLoss = "cancel",
        **refused: Never,
    ) -> Lock:
        """Describes a lock. Nothing is sent.

        Args:
            name: 1 to 512 bytes in UTF-8.
            ttl: How many seconds a lease lasts without renewal, and so how long a crashed holder
                blocks others: 0.05 to 3600, without `renew` to 86400. Default 10.
            renew: Whether the lease is renewed in the background, at each third of its TTL.
                Without renewal, the lease ends after its TTL. Default True.
            max_hold: The longest time that a lease is held, in seconds. Then the lease is lost, and
                the lock is free. Default: no limit.
            label: A text about the holder that `inspect` shows, at most 128 bytes.
            group: The kind of lock under which it is measured, such as "orders": 1 to 64 bytes,
                without an id. A process tells 100 groups apart. Default "default".
            min_replicas: How many replicas of a Redis must have the lock before it is granted.
                With fewer, the lock is released, and `UnavailableError` says how many had it.
                Renewals need as many replicas. Default 0.
            shared: Whether others may hold the lock too if they also set `shared`: a read-write
                lock. Without `shared`, one writer holds it alone. Default False.
            slots: How many may hold the lock at a time, 1 to 1024: a semaphore. `lease.slot` is a
                holder's slot. By default, one client holds the lock alone.
            linger: How many seconds this client may keep the lock for its own tasks while another
                client waits: 0.001 to 1, such as 0.02. The next task gets the lock in
                microseconds. By default, each release goes to the server.
            confirm_release: Whether the end of an `async with` waits for the server's answer.
                Without that wait, a section takes one round trip instead of two. A loss that only
                the answer shows is then logged, not raised. `release()` always waits. Default True.
            on_lost: A function that is called with each lost lease, as by `Lease.on_lost`.
            on_loss: With `"cancel"`, a lost lease cancels the body of its `async with`. With
                `"event"` the body goes on, and has to check the lease. Default `"cancel"`.
            refused: Other arguments of redis-py's `lock`. The error says what to write instead.

        Raises:
            InvalidArgumentError: The name or an option can't be used.
        """
        _hints.refuse("lock()", name, refused, _hints.CLIENT_LOCK)
        return Lock(
            self,
            name,
            ttl=ttl,
            renew=renew,
            max_hold=max_hold,
            label=label,
            group=group,
            min_replicas=min_replicas,
            shared=shared,
            slots=slots,
            linger=linger,
            confirm_release=confirm_release,
            on_lost=on_lost,
            on_loss=on_loss,
        )

    def lock_all(self, locks: Iterable[Lock]) -> Locks:
        """Describes several locks that are held together: all of them, or none.

        `async with client.lock_all([a, b]) as (x, y):` gives a lease for each. Callers can't
        deadlock, in whatever order they name the locks.

        Args:
            locks: 1 to 100 different locks, also of other clients.

        Raises:
            InvalidArgumentError: A lock is named twice, or there are no locks, or too many.
        """
        return Locks(locks)

    def election(
        self,
        name: str,
        *,
        label: str = "",
        group: str = DEFAULT_GROUP,
        ttl: Duration = _native.DEFAULT_TTL,
        on_lost: Callable[[Lease], object] | None = None,
    ) -> Election:
        """Describes an election. One candidate at a time leads: the holder of this lock.

        Args:
            name: The name of the lock that the leader holds.
            label: A text about this candidate that `leader()` shows, such as its host.
            group: The kind of lock under which it is measured, as in `lock`.
            ttl: How many seconds pass before a dead leader is replaced. Default 10.
            on_lost: A function that is called with the lease when the lead is lost, before another
                candidate leads.

        Raises:
            InvalidArgumentError: The name or an option can't be used.
        """
        return Election(self, self.lock(name, label=label, group=group, ttl=ttl, on_lost=on_lost))

    async def once(
        self,
        name: str,
        tick: str,
        job: Job,
        *,
        timeout: Duration | None = None,
        label: str = "",
        group: str = DEFAULT_GROUP,
        ttl: Duration = _native.DEFAULT_TTL,
        keep: Duration | None = None,
    ) -> bool:
        """Runs a job on one host of many, once for each tick.

        All hosts may call it, at any time. One host runs the job, and the others wait until the job
        is done. If that host dies, or the job raises, the next host runs it.

        Args:
            name: The job's name.
            tick: A text that is the same on all hosts, such as the planned time of the run.
            job: A function, async if it waits. If it has a parameter, it gets the lease, for its
                fencing token. A lost lease cancels the job.
            timeout: How many seconds to wait for the host that runs the job. Default: until the job
                is done.
            label: A text about the running host that `inspect` shows.
            group: The kind of lock under which it is measured, as in `lock`.
            ttl: How many seconds a dead host keeps the others from the job. Default 10.
            keep: How many seconds a finished job is remembered, counted from its start. Default 7
                days.

        Returns:
            Whether the job ran here.

        Raises:
            AcquireTimeoutError: The timeout was over, and another host still ran the job.
            LockLostError: The lease was lost while the job ran. Another host may run it again.
            FencelockError: As `Lock.acquire`.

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
        lock = once_lock(self.lock(name, label=label, group=group, ttl=ttl), tick, keep)
        return await run_once(lock, job, timeout)

    async def inspect(self, name: str) -> Inspection:
        """Shows the holders of a lock and the number of waiters. The lock stays as it is.

        Raises:
            InvalidArgumentError: The name can't be used.
            UnavailableError: The server can't be reached.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            BackendError: The server answered with an error.
        """
        return inspection(name, await outcome(self._native.begin_inspect, text(name, "the name")))

    async def force_release(self, name: str) -> bool:
        """Takes a lock away from its holder, and hands it to the first waiter.

        Use it when a holder hangs, and in tests of a lost lease. The holder loses its lease at
        once, with the reason `refused`, but its work goes on. Only a check of the fencing token
        rejects its late writes.

        Returns:
            Whether the lock was held, also by a client of another library.

        Raises:
            InvalidArgumentError: The name can't be used.
            UnavailableError: The server can't be reached. If the error is `ambiguous`, the holder
                may have lost the lock. Inspect the lock before you call again: otherwise the next
                holder loses it, too.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            BackendError: The server answered with an error.
        """
        forced: bool = await outcome(self._native.begin_force_release, text(name, "the name"))
        return forced

    async def close(self, grace: Duration = 0) -> None:
        """Ends every wait, releases every lease and closes the connections.

        Waits end with `ClosedError`, and leases are lost with the reason `closed`. The call takes
        up to about 1 s more than the grace. A cancelled call still closes the client. A second
        call can only shorten the grace.

        Args:
            grace: How many seconds running work may go on. No new lock is acquired, and leases are
                renewed until their holders release them. Default 0. Inside an `async with` that
                holds a lock of this client, the call returns at once. The interpreter then waits
                at its exit.

        Raises:
            InvalidArgumentError: The grace is not a duration of 0 or more.

        Examples:
            >>> import asyncio
            >>> async def main() -> None:
            ...     client = await connect()
            ...     await client.close(grace=20)  # returns at once: nothing is held
            >>> asyncio.run(main())
        """
        limit = seconds(grace, "grace")
        if limit and self._is_used_by_caller():
            self._begin_close(limit)
            return
        # A cancelled task must notice its cancelling within 1 s, and a grace may last longer.
        await (outcome if limit else unswerving)(self._native.begin_close, limit)

    async def aclose(self) -> None:
        """Closes the client as `close` does, under asyncio's usual name."""
        await self.close()

    if not TYPE_CHECKING:  # A checker knows what is missing.
        __enter__ = _hints.is_asynchronous("fencelock.aio.Client")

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
