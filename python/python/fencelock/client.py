"""The synchronous `Client`, and `connect`, which creates it."""

import builtins
from collections.abc import Callable, Iterable
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any, Never, overload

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
from fencelock._every import NO_JOB, Decorator, decorator, periodic_lock, run_if_due
from fencelock._inspection import Holder as Holder
from fencelock._inspection import Inspection as Inspection
from fencelock._inspection import to_inspection
from fencelock._locked import locked
from fencelock._process import _greenlets
from fencelock._process._clients import live_clients
from fencelock._process._credentials import CredentialsFunction
from fencelock._process._frames import is_in_signal_handler
from fencelock._redis._clients import RedisClient
from fencelock._redis._connecting import check_keys, check_lazily
from fencelock._redis._probes import run_check
from fencelock._scopes._tracking import enclosing_leases, is_in_event_loop
from fencelock._transactions import _kept
from fencelock.errors import FencelockError
from fencelock.lease import Lease
from fencelock.lock import Lock
from fencelock.recipes import Election, Job, Leases, Locks, once_lock, run_once, to_locks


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
) -> Client:
    """Connects to a server.

    Args:
        url: A URL such as `redis://user:password@host:6379/0`, `rediss://...` for TLS,
            `redis+unix:///path?db=0`, `postgres://user@host/database` or
            `zookeeper://h1,h2,h3/path`. Without a server, use `file:PATH` (all processes of this
            machine), `file:` (the user's own file) or `memory:` (this process). Default: the
            environment variable `FENCELOCK_URL`. Or a client, a pool or a cluster of redis-py or
            valkey-py: its address, database, login or `credential_provider`, and TLS options are
            used, but not its connections. The options of this call take precedence.
        prefix: A string that is prepended to each lock's name to form its key. Clients with
            different prefixes don't exclude each other. Default none.
        connect_timeout: How many seconds connecting may take. Default 5.
        response_timeout: How many seconds a response may take. Default 5.
        recovery_pause: For how many seconds Redis grants no lock after a restart or a fail-over,
            so that holders can restore their leases: 1 to 3600, or 0 for no pause. No TTL may be
            longer. It must agree with the URL's `recovery_pause`, and other stores accept only 0.
            Default: about 1 s, which limits no TTL.
        danger_accept_unsafe_server: Whether to take locks on a Redis that reports that it can't
            keep them, such as one with the eviction policy `allkeys-lru`. Two clients can then hold
            one lock. Default False: `connect` raises `UnsupportedError` for such a server, and so
            does each acquire of a lazy client.
        tls_ca: The CA certificates to trust instead of the system's: a file's path, or PEM as
            bytes. TLS options need a `rediss://`, `postgres://`, `kubernetes://` or
            `zookeeper+tls://` URL, and are refused with others. The URL can also have each of them,
            under the same name and with file paths.
        tls_cert: The client certificate with its chain. It needs `tls_key`.
        tls_key: The certificate's private key, not encrypted.
        tls_server_name: The name that the server's certificate must be for. Default: the URL's
            host.
        tls_min_version: The oldest TLS version to accept, "1.2" or "1.3". Default "1.2".
        danger_accept_invalid_certs: Whether to accept any certificate. An attacker on the network
            path can then read the password and grant locks, so use it only for experiments. Default
            False.
        credentials: A function that returns `(user, password)` for Redis or PostgreSQL, in place of
            the URL's login. With None as the user, the URL's applies. It is called before new
            connections, on another thread; an `async def` runs in an event loop of its own. If it
            fails, or takes more than 500 ms, its last result is used. On Kubernetes, the password
            is the bearer token.
        lazy: Whether to connect at the first use of a lock. Use it for a client that is created at
            import time, without a server. URL and options are checked at once, and the database
            of a Redis client again at the first acquire. Default False.

    Returns:
        A client for any number of locks and threads. Close it at the end, or use `with`.

    Raises:
        InvalidArgumentError: The URL is missing, or the URL or an option can't be used. Or the
            Redis client has selected another database, or has one of fencelock's URL parameters.
        UnavailableError: The server can't be reached, or its certificate is not accepted. Or the
            credentials function has failed.
        DeniedError: The server refuses the password, the user or the client certificate.

    Examples:
        >>> with connect(prefix="billing:") as client:
        ...     client.inspect("orders")
        Inspection(name='orders', holders=(), waiters=0)

    Credential providers in asyncio:
        If you connect by passing a `redis.asyncio` client, prefer `fencelock.aio`, which awaits the
        credential provider in your event loop. The synchronous `connect` runs the provider in a
        temporary event loop. If the provider's `get_credentials_async` raises a `RuntimeError` in
        that loop, fencelock falls back to `get_credentials`. Some providers renew their tokens in
        the background, which redis-py calls *streaming*. That background work would stop when the
        temporary loop ends. So the synchronous `connect` leaves it to your Redis client to start
        that work. Until that work has started, fencelock gets the credentials from a shallow copy
        of your provider, not from the original object.
    """
    # The program may have imported this function from its module.
    _own_api.attach_hooks()
    tls = tls_parts(
        tls_ca, tls_cert, tls_key, tls_server_name, tls_min_version, danger_accept_invalid_certs
    )
    server = _servers.resolve(url, tls, has_prefix=prefix is not None)
    lazy = check_bool(lazy, "lazy")
    client = Client._open(
        server.url,
        prefix,
        connect_timeout,
        response_timeout,
        server.tls,
        lazy=lazy,
        credentials=credentials,
        provider=server.provider,
        recovery_pause=recovery_pause,
        danger_accept_unsafe_server=danger_accept_unsafe_server,
    )
    if lazy:
        check_lazily(url, client)
        return client
    try:
        run_check(check_keys(url, client))
    except FencelockError:
        client.close()
        raise
    return client


class Client(ClientBase):
    """A connection to one lock server, from which locks are created. `connect` returns it.

    Create one client for each server, and share it: it is thread-safe, and serves any number of
    locks. It renews their leases in the background, and reconnects after an outage.

    - `lock` creates a mutex, a read-write lock or a semaphore.
    - `lock_all`, `election` and `once` build on locks: several at once, a leader, and a job that
      runs once.
    - `inspect`, `list` and `force_release` are for operators and tests.

    `close` releases every lease. The end of a `with` block calls it, and the interpreter's exit
    closes a client that is still open. After a `fork`, the child's copy reconnects at its first
    use, and the leases stay with the parent. A client can't be pickled or copied.

    Calls block the calling thread; under gevent or eventlet, only the calling greenlet. In
    `async def`, use `fencelock.aio.Client`.

    Examples:
        >>> import fencelock
        >>> with fencelock.connect() as client:  # the URL from FENCELOCK_URL
        ...     with client.lock("orders", label="worker-1"):
        ...         print(client.inspect("orders").holder.label)
        ...     print(client.inspect("orders").holder)
        worker-1
        None
    """

    __slots__ = ()

    _display_name = "fencelock.Client"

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
            linger: How many seconds this client may keep the lock for its own threads while
                another client waits: 0.001 to 1, such as 0.02. The next thread gets the lock in
                microseconds. By default, each release goes to the server.
            confirm_release: Whether the end of a `with` waits for the server's response. Without
                that wait, a critical section takes one round trip instead of two. A loss that only
                the response shows is then logged, not raised. `release()` always waits. Default
                True.
            outlast_outage: Whether a wait without a timeout continues through an outage of any
                length. Default False: it raises `UnavailableError` after 30 s without the server.
            until_commit: Whether a lock that is released inside a transaction of
                Django or SQLAlchemy stays held until that transaction ends. Turn it off for a
                lock that protects no rows: its waits then have no default timeout. Default True.
            on_lost: A function that is called with each lost lease, as by `Lease.on_lost`.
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
        lock._initialize(self, name, options, on_lost)
        return lock

    def locked[**P, R](
        self,
        name: LockName,
        *,
        timeout: Duration | None = None,
        until_commit: bool | None = True,
        **options: Any,  # noqa: ANN401 -- those of `lock`
    ) -> Callable[[Callable[P, R]], Callable[P, R]]:
        """Returns a decorator: each call holds a lock that its arguments name, as in a `with`.

        `fencelock.current_lease()` gives the function its lease. Write this decorator above one
        that commits, and below one that registers the function, such as a route or a task. After a
        known loss, a commit of Django or SQLAlchemy raises `LockLostError`.

        Args:
            name: A template with the function's parameters, such as `"invoice-{id}"` or
                `"invoice-{order.id}"`. A value must not be None, nor print a set or an address.
                The name may also be a function that takes the same arguments.
            timeout: The longest wait in seconds; 0 makes one attempt. Default: as in `acquire`.
            until_commit: As in `lock`. None stands for the default, True.
            options: Options of `lock`, such as `ttl` and `shared`.

        Raises:
            InvalidArgumentError: The template or an option can't be used. A call raises it if its
                arguments give no valid name, and also raises the errors of `Lock.acquire`.

        Lock names:
            `client.locked` and the `every` decorator insert arguments into a name template.
            `client.lock` takes the name literally, so `@client.lock("order-{id}")` refuses a
            function with the parameter `id`.

            Equal arguments must produce the same lock name in every process. Arguments are
            converted to text with `format`, and a dict's keys are sorted first. fencelock refuses
            an argument of type `set`, because its order can differ between processes. An object
            that prints with a memory address is refused, too. Such values are refused even inside a
            list or a dataclass.

            Equal values can still produce different lock names: `1` and `1.0`, or 12:00 UTC and
            13:00 CET. Normalise numbers and times yourself, or specify a format such as
            `{price:.2f}`.

        Work that would run after the release:
            `client.locked` raises a `TypeError` for a generator or a class. The synchronous
            `client.locked` also refuses an `async def`. Write `@client.locked` directly above the
            function, because a decorator in between can hide a generator or an `async def`. The
            only exception is a decorator that commits a transaction.

            If the function returns a response of Django, Flask or Starlette with a generator,
            the lock lasts until the response is closed, and a loss ends the stream with
            `LockLostError`. A slow HTTP client then blocks others, so set `max_hold`, or build a
            response that needs no lock outside the function. If the generator takes the same lock,
            the function's hold ends there. In other frameworks, acquire the lock inside the
            generator, and set `max_hold`, as a disconnect can leave the generator suspended.

            The lock doesn't cover a task or a future that the function starts, even if the function
            returns it. The synchronous `client.locked` raises a `TypeError` for a returned
            coroutine or generator that has not begun, unless Flask streams it. Django's
            `TemplateResponse` is rendered after the lock is released.
        """
        options["until_commit"] = until_commit
        return locked(lambda filled: self.lock(filled, **options), name, timeout)

    def adopt(
        self,
        text: str,
        **options: Any,  # noqa: ANN401 -- those of `lock`
    ) -> Lease:
        """Takes over the lease that `Lease.detach` has turned into this text.

        The new lease has a greater fencing token, and no waiter gets the lock in between. A text
        works only once.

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

        `with client.lock_all([a, b]) as (x, y):` gives a lease for each. Callers can't deadlock,
        in whatever order they name the locks.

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

        Args:
            name: The name of the lock that the leader holds.
            label: A description of this candidate that `leader()` shows, such as its host.
            group: The group under which the lock's metrics are reported, as in `lock`.
            ttl: How many seconds pass before a dead leader is replaced, as in `lock`.
            outlast_outage: Whether a campaign without a timeout continues through an outage of any
                length, as in `lock`. Default False.
            until_commit: Whether a release inside a transaction waits for its end, as in `lock`.
            on_lost: A function that is called with the lease when the lead is lost, before another
                candidate leads.

        Raises:
            InvalidArgumentError: The name or an option can't be used.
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

    def once(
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
        """Runs a job on one host of many, once for each tick.

        All hosts may call it, at any time. One host runs the job, and the others wait until the job
        is done. If that host dies, or the job raises, the next host runs it.

        Args:
            name: The job's name.
            tick: A string that identifies this run on all hosts, such as its scheduled time.
            job: A function. If it has a parameter, it gets the lease, for its fencing token.
            timeout: How many seconds to wait for the host that runs the job. Default: until the job
                is done.
            label: A description of the running host that `inspect` shows.
            group: The group under which the lock's metrics are reported, as in `lock`.
            ttl: How many seconds a dead host keeps the others from the job, as in `lock`.
            keep: How many seconds a finished job is remembered, counted from its start. Default 7
                days.
            until_commit: Whether a job inside a database transaction keeps its lock until that
                ends, and is done only at the commit. Default True.

        Returns:
            Whether the job ran here.

        Raises:
            AcquireTimeoutError: The wait timed out while another host still ran the job.
            LockLostError: The lease was lost while the job ran. Another host may run it again.
            FencelockError: The same errors as `Lock.acquire`.

        Examples:
            >>> with connect() as client:
            ...     print(client.once("report", "2026-12-17T02:00", lambda: print("written")))
            ...     print(client.once("report", "2026-12-17T02:00", lambda: print("written")))
            written
            True
            False
        """
        lock = once_lock(
            self.lock(name, label=label, group=group, ttl=ttl, until_commit=until_commit),
            tick,
            keep,
        )
        return run_once(lock, job, timeout)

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
    ) -> bool: ...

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
    ) -> Decorator: ...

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
    ) -> bool | Decorator:
        """Runs a periodic job on one host in each period. Without `job`, returns a decorator.

        This starts no timer: call it on each host at its start, and then once in each period, or
        every few minutes if the period is longer. For a job at a fixed hour, call it only at that
        hour and in the next two, which make up for a failed run. The job then runs once in each
        period, and runs never overlap. A caller may come up to half a period early, so timers that
        jitter by less than that skip no tick. Missed periods are not made up. If the job raises, or
        its host dies, the next caller runs it.

        A decorated function keeps its arguments, and returns whether it ran. A parameter named
        `lease` gets the lease.

        Args:
            name: The job's name, which is also that of its lock. A decorator fills it from each
                call's arguments, as `locked` does, and each name has its own schedule. Braces
                around anything but a parameter stay, as in the hash tag `{billing}`. If such a
                name has no parameter, a call with other arguments than the first is refused.
            period: The seconds from one run to the next: 1 s to 366 days. Kubernetes needs 5 s.
            job: A function. If it has a parameter, it gets the lease, for its fencing token.
            label: A description of the running host that `fencelock show` prints.
            group: The group under which the lock's metrics are reported, as in `lock`.
            ttl: How many seconds a dead host keeps the others from the job, as in `lock`.
            max_hold: After how many seconds a run loses its lease, so that one that hangs does not
                stop the job for good. Default: no limit.
            until_commit: Whether a job inside a database transaction keeps its lock until that
                ends, and is done only at the commit. Default True.

        Returns:
            Whether the job ran here. False comes at once, if the job is not due or runs elsewhere.
            In a server's recovery pause, a job that is due first waits for the pause's end.

        Raises:
            UnavailableError: The server can't be reached. With `ambiguous`, the job may have run.
            LockLostError: The lease was lost while the job ran. Another host may run it again.
            UnsupportedError: The locks are on ZooKeeper.
            FencelockError: The same errors as `Lock.try_acquire`.

        Examples:
            >>> with connect() as client:
            ...     print(client.every("cleanup", 600, lambda: print("cleaned")))
            ...     print(client.every("cleanup", 600, lambda: print("cleaned")))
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
            return decorator(create, name)
        return run_if_due(create(check_name(name)), job)

    def inspect(self, name: str) -> Inspection:
        """Returns the holders of a lock and the number of waiters. It does not change the lock.

        Raises:
            InvalidArgumentError: The name can't be used.
            UnavailableError: The server can't be reached.
            DeniedError: The server refused the password or a command.
            ClosedError: The client was closed.
            BackendError: The server responded with an error.
        """
        name, native = check_str(name, "the name"), self._native
        return to_inspection(name, _greenlets.call(native.inspect, native.begin_inspect, name))

    def list(self, pattern: str = "*", *, limit: int = 1000) -> builtins.list[Inspection]:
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
        locks = _greenlets.call(
            self._native.list_locks, self._native.begin_list_locks, pattern, limit
        )
        return [to_inspection(*lock) for lock in locks]

    def force_release(self, name: str) -> bool:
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

        Examples:
            >>> client = connect()
            >>> lease = client.lock("orders").acquire()
            >>> client.force_release("orders")
            True
            >>> client.force_release("orders")
            False
        """
        name, native = check_str(name, "the name"), self._native
        return _greenlets.call(native.force_release, native.begin_force_release, name)

    def close(self, grace: Duration = 0) -> None:
        """Ends every wait, releases every lease and closes the connections.

        Waits end with `ClosedError`, and leases are lost with the reason `closed`. After the
        grace, the call gives up once the server has confirmed no release for about 1 s. A second
        call can only shorten the grace.

        Inside a database transaction, a client with leases is closed when the transaction ends.

        Args:
            grace: How many seconds running work may continue. No new lock is acquired, and leases
                are renewed until their holders release them. Default 0. In a signal handler, in an
                event loop, and inside a `with` that holds a lock of this client, the call returns
                at once. The interpreter then waits at its exit.

        Raises:
            InvalidArgumentError: The grace is not a duration of 0 or more.

        Examples:
            >>> client = connect()
            >>> client.close(grace=20)  # returns at once: nothing is held
        """
        limit = to_seconds(grace, "grace")
        if _kept.postpone_close(self, limit):
            return
        if limit and (self._is_used_by_caller() or _would_stall_thread()):
            self._begin_close(limit)
        else:
            _close(self, limit)

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.
        __aexit__ = _hints.sync_only("fencelock.Client")

    def __enter__(self) -> Client:
        """Returns the client itself."""
        return self

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Closes the client."""
        self.close()


def _would_stall_thread() -> bool:
    """Whether blocking would stall this thread's other work, which may have a lease to release."""
    return is_in_signal_handler() or is_in_event_loop() or _greenlets.is_hub_callback()


def _close(client: ClientBase, grace: float) -> None:
    """Closes a client and waits until it is closed. Under a hub, only this greenlet blocks."""
    _greenlets.call(client._native.close, client._native.begin_close, grace)


def wait_for_grace_periods() -> None:
    """At exit, waits out the grace period of each `close` that returned without waiting."""
    closing = [client for client in live_clients if client._grace_left()]
    if not closing:
        return
    # The main thread has ended, and can't release the leases of its scopes any more.
    with suppress(FencelockError):
        Leases(lease for lease in enclosing_leases() if isinstance(lease, Lease)).release()
    for client in closing:
        _close(client, client._grace_left())
