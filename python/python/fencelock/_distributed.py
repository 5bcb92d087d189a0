"""`DistributedLock`: a lock with the methods of `threading.Lock`."""

import os
import sys
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Never, NoReturn, Self

from fencelock import _native
from fencelock._api import _servers
from fencelock._arguments import _hints
from fencelock._arguments._options import (
    DEFAULT_GROUP,
    Duration,
    check_url,
    optional_seconds,
    to_seconds,
)
from fencelock._process import _events
from fencelock._process._no_gil import NO_GIL
from fencelock._redis._clients import RedisClient, Server, library_of
from fencelock._redis._connecting import check_pool_once
from fencelock._scopes._entries import Entries, FrameInfo
from fencelock._scopes._owners import Cell, Hold, Owners, acquired
from fencelock._scopes._tracking import (
    current_caller,
    deadlock_error,
    enclosing_leases,
)
from fencelock._secrets import hiding_passwords
from fencelock.client import Client
from fencelock.errors import (
    InvalidArgumentError,
    LockLostError,
    NotHeldError,
)
from fencelock.lease import Lease, exit_scope
from fencelock.lock import Lock

DEFAULT_URL = "redis://localhost:6379/0"
DEFAULT_TTL: Final = 4
"""The default TTL in seconds. It is below the default `blocking_timeout`, so that a wait outlasts
the lease of a crashed holder.

On ZooKeeper, a crashed holder's lease lasts up to 2 s longer.
"""

_PROCESS_STATE: Final = (
    "_active_client",
    "_entries",
    "_lock",
    "_owners",
    "_url_at_creation",
)
"""The attributes of a `DistributedLock` that are not pickled."""

_warned_of_default_url: list[bool] = []
"""Not empty once the warning about `DEFAULT_URL` has been logged."""


class _BlockLease:
    """The hold that one `with` block acquired; None if a subclass's `acquire` has made none."""

    __slots__ = ("hold", "lease")

    def __init__(self) -> None:
        self.hold: Hold | None = None
        # `_native.Leaving` releases this lease if a signal interrupts the block's own release.
        self.lease: Lease | None = None

    def is_held(self) -> bool:
        return self.lease is not None and self.lease.is_held()


class DistributedLock:
    """A lock with the methods of `threading.Lock`, for all processes and hosts that use its name.

    It needs no client, which suits a script. In a service, prefer `connect` and `Client.lock`,
    which have all options, and other defaults: a TTL of 10 s, and no limit on a wait.
    To notice a loss during the work, call `lock.lease.check()`.

    `acquire()` holds the lock until `release()`, and renews the lease in the background. If the
    wait times out, `acquire()` raises an error instead of returning False. If the object is
    discarded before `release()`, a warning is logged, and the same thread or task can still release
    the lock through a new object of the same name. The lease is left to expire once that thread,
    task or Django request has ended, or waits for the lock. After `blocking=False`, it stays held.

    Any thread may release if there is no doubt whose lease that is: if one caller at a time has
    used the object, or the generator that acquired releases, as in a dependency of FastAPI.
    Otherwise only the thread that acquired can. So a `finally: release()` after a timeout can't
    release another caller's lock. Put the `acquire()` before the `try`: a thread that has skipped
    it can look like one that was handed the lock. A `with` releases its own lease in any thread.
    With gevent and eventlet, each greenlet counts as a thread.

    Args:
        lock_name: The lock's name, 1 to 512 bytes in UTF-8.
        url: The server. A Redis client works, too, but prefer `client` for it. Default: the
            environment variable `FENCELOCK_URL`, otherwise `redis://localhost:6379/0` with a
            warning. If the variable is not set yet, the lock's first use reads it again. All locks
            of a process with the same URL share one client, which connects at the first acquire.
        ttl: How many seconds a crashed holder blocks others. Default 4. That is less than
            `blocking_timeout`, so a killed program can restart at once.
        blocking_timeout: The longest wait of `acquire` in seconds; 0 makes one attempt. With None,
            only an outage of the server ends the wait, after 30 s. Default 12, which outlasts the
            longest default recovery pause of Redis.
        max_hold: The longest time that the lock is held, in seconds. Then the lease is lost, and
            the lock is free. Default: no limit.
        client: The client to use instead of a URL: one of fencelock, redis-py or valkey-py.
        thread_local: With False, all threads share one lease, and any `release()` frees it, even
            after a failed acquire. Default True.
        group: The group under which the lock's metrics are reported, as in `Client.lock`.
        label: A description of the holder that `inspect` and `fencelock show` report, at most
            128 bytes. Default: the host and the process id.
        until_commit: Whether a release inside a transaction of Django or SQLAlchemy takes effect
            when that ends, as in `Client.lock`. Default True.
        refused: Unsupported arguments of redis-py's Lock. The error says what to write instead.

    Raises:
        InvalidArgumentError: An option can't be used, both url and client are given, or the Redis
            client has selected another database.

    Examples:
        >>> lock = DistributedLock("orders", blocking_timeout=30)
        >>> lock.acquire()
        True
        >>> lock.release()
        True
        >>> with lock:
        ...     print(lock.owned(), lock.fence > 0)
        True True

    Attributes:
        lock_name: The lock's name.
    """

    def __init__(
        self,
        lock_name: str,
        url: str | RedisClient | None = None,
        *,
        ttl: Duration = DEFAULT_TTL,
        blocking_timeout: Duration | None = 12,
        max_hold: Duration | None = None,
        client: Client | RedisClient | None = None,
        thread_local: bool = True,
        group: str = DEFAULT_GROUP,
        label: str = "",
        until_commit: bool = True,
        **refused: Never,
    ) -> None:
        """Creates the lock object, and opens no connection."""
        _reject_misplaced_arguments(lock_name, url, client)
        _hints.reject_keywords("DistributedLock()", lock_name, refused, _hints.DISTRIBUTED_LOCK)
        if url is not None and client is not None:
            raise InvalidArgumentError(
                f"lock {lock_name!r}: both url and client are given; give one", lock=lock_name
            )
        self.lock_name = lock_name
        other = client if url is None else url
        self._server = _servers.server_of(other) if library_of(other) else None
        check_pool_once(other)
        self._url = None if url is None or self._server else check_url(url)
        self._ttl = ttl
        self._max_hold = max_hold
        self._group = group
        self._label = label
        self._until_commit = until_commit
        self._limit = optional_seconds(blocking_timeout, "blocking_timeout")
        self._client = client if isinstance(client, Client) else None
        self._thread_local = thread_local
        self._init_process_state()

    def _init_process_state(self) -> None:
        """Initializes the attributes that are not pickled."""
        self._active_client = self._client
        self._lock: Lock | None = None
        self._url_at_creation: str | None = None
        if self._client is None and self._server is None and self._url is None:
            # Settings are often loaded after the imports, so the first use may choose the server.
            # This lock only validates the name and the options; its client does not connect.
            self._url_at_creation = os.environ.get(_native.URL_VARIABLE)
            server = Server(self._url_at_creation or DEFAULT_URL)
            self._create_lock(_servers.shared_client(Client, server))
        else:
            self._current_lock()
        self._owners = Owners(self._thread_local)
        self._entries: Entries[_BlockLease] = Entries()

    @property
    def _lease_cell(self) -> Cell:
        """The cell that stores the calling thread's or greenlet's lease."""
        return self._owners.cells.for_caller()

    def _current_client(self) -> Client:
        """Returns the lock's client. The first call chooses the server for good."""
        if self._active_client is None:
            url = self._url
            if url is None:
                url = self._url_at_creation or os.environ.get(_native.URL_VARIABLE)
            server = self._server or Server(url or _default_url())
            self._active_client = _servers.shared_client(Client, server)
        return self._active_client

    def _create_lock(self, client: Client) -> Lock:
        return client.lock(
            self.lock_name,
            ttl=self._ttl,
            max_hold=self._max_hold,
            group=self._group,
            label=self._label,
            until_commit=self._until_commit,
        )

    def _current_lock(self) -> Lock:
        """Returns the underlying `Lock`, recreated if the program has changed `lock_name`."""
        if self._lock is None or self._lock.name != self.lock_name:
            self._lock = self._create_lock(self._current_client())
        return self._lock

    @property
    def lease(self) -> Lease | None:
        """This thread's lease, for `check()` and `remaining()`; None if it holds nothing.

        A generator sees its own lease in any thread, also through `fence` and `owned`.
        """
        if (lock := self._lock) is None:
            return None
        return self._owners.find_lease(lock._key, sys._getframe())

    def _require_lease(self, advice: str) -> Lease:
        """Returns this thread's lease.

        Raises:
            NotHeldError: This thread holds nothing.
        """
        lease = self.lease
        if lease is None:
            raise NotHeldError(
                f"lock {self.lock_name!r}: this thread does not hold it; {advice}, in the thread "
                "that acquired it",
                lock=self.lock_name,
            )
        return lease

    @property
    def fence(self) -> int:
        """The fencing token of this thread's lease, larger than that of every earlier holder.

        Raises:
            NotHeldError: This thread holds nothing.
        """
        return self._require_lease("read its fence between acquire() and release()").fence

    def owned(self) -> bool:
        """Whether this thread holds the lock at this moment. It needs no round trip.

        This is redis-py's name for `lease.is_held()`.
        """
        lease = self.lease
        return lease is not None and lease.is_held()

    def locked(self) -> bool:
        """Whether any client holds the lock at this moment. This queries the server.

        Raises:
            FencelockError: The same errors as `Client.inspect`.
        """
        return bool(self._current_client().inspect(self.lock_name).holders)

    def acquire(
        self,
        blocking: bool = True,
        timeout: Duration | None = None,
        *,
        blocking_timeout: Duration | None = None,
    ) -> bool:
        """Acquires the lock, and holds it until `release()`.

        Args:
            blocking: False or 0 makes one attempt without waiting.
            timeout: The longest wait of this call in seconds; -1 sets no limit, as in `threading`.
                Default: the lock's `blocking_timeout`.
            blocking_timeout: redis-py's name of `timeout`. Prefer `timeout`.

        Returns:
            True once the lock is held. With `blocking=False`, False if another client has it.

        Raises:
            AcquireTimeoutError: The wait timed out while another client still held the lock.
            InvalidArgumentError: An argument has a wrong type, or two arguments contradict.
            WouldDeadlockError: This thread holds the lock already.
            UnavailableError: The server can't be reached.
            FencelockError: The same errors as `Lock.acquire`.
        """
        limit = self._limit
        if blocking is not True or timeout is not None or blocking_timeout is not None:
            limit = self._resolve_timeout(blocking, timeout, blocking_timeout)
        cell, lock, owners = self._lease_cell, self._current_lock(), self._owners
        hold = Hold(lock._key, waits=bool(blocking) and limit != 0)
        entry = owners.begin_acquire(hold, sys._getframe().f_back)
        # A lease in this thread's cell does not prove a deadlock: a web framework may have acquired
        # it on this thread for another request. Without `thread_local`, another thread may also
        # release it.
        own = cell.lease if self._thread_local else None
        if own is not None and own in enclosing_leases(own._lock._key):
            raise deadlock_error(
                "this thread holds it already, and would wait for itself; release it first, or "
                "pass thread_local=False if another thread is to release it",
                lock._key,
                has_timeout=limit is not None,
            )
        caller_id = hold.caller.id if self._thread_local else None
        if blocking:
            lease = lock._acquire(limit, caller_id)
        elif (tried := lock._try_acquire(None, caller_id)) is not None:
            lease = tried
        else:
            return False
        # Call no function from here on: Python may raise KeyboardInterrupt after any call, and the
        # lock would then stay held.
        lease._native.work = hold.work
        hold.lease, hold.outcome.has_failed = lease, False
        cell.hold, owners.sole = hold, None if owners.is_shared else hold
        acquired[lock._key] = entry
        return True

    def _resolve_timeout(
        self, blocking: bool, timeout: Duration | None, blocking_timeout: Duration | None
    ) -> float | None:
        """Validates the arguments of `acquire`, and returns its timeout in seconds."""
        problem = None
        # 0 and 1 work as with `threading.Lock`. Any other number was probably meant as a timeout.
        if not isinstance(blocking, int) or blocking not in (0, 1):
            problem = (
                f"blocking is {blocking!r}; give True or False, and timeout for the time to wait"
            )
        elif timeout is not None and blocking_timeout is not None:
            problem = "timeout and blocking_timeout mean the same; give one"
        elif not blocking and (timeout not in (None, -1) or blocking_timeout is not None):
            problem = "blocking=False does not wait; leave it out, or the timeout"
        if problem:
            raise InvalidArgumentError(f"lock {self.lock_name!r}: {problem}", lock=self.lock_name)
        if timeout is not None:
            return None if timeout == -1 else to_seconds(timeout, "timeout")
        if blocking_timeout is not None:
            return to_seconds(blocking_timeout, "blocking_timeout")
        return self._limit

    def reacquire(self) -> bool:
        """Renews the lease now, for its full TTL. Background renewal is not affected.

        This is redis-py's name for `lease.renew()`.

        Returns:
            True.

        Raises:
            NotHeldError: This thread holds nothing.
            FencelockError: The same errors as `Lease.renew`.
        """
        self._require_lease("renew between acquire() and release()").renew()
        return True

    def release(self) -> bool:
        """Releases the caller's lock, or that of another thread if there is no doubt about it.

        Returns:
            True.

        Raises:
            NotHeldError: The caller holds nothing. Another caller's lock stays as it is.
            LockLostError: The lease was lost before.
            UnavailableError: The server did not confirm the release. It is retried in the
                background until the lease ends.
        """
        lease = self._owners.take_for_release(self._current_lock()._key, sys._getframe().f_back)
        if lease is None:
            raise NotHeldError(
                f"lock {self.lock_name!r}: this thread does not hold it; release once, after an "
                "acquire() that has succeeded. To release in another thread, or through a pool, "
                "give each holder a DistributedLock of its own, with thread_local=False",
                lock=self.lock_name,
            )
        lease._release_at_scope_end()
        return True

    def __enter__(self) -> Self:
        """Acquires the lock, as `acquire()`."""
        frame, inside = sys._getframe().f_back, self._entries
        frame_info = FrameInfo(frame) if NO_GIL else None
        cell, block = self._lease_cell, _BlockLease()
        key, before, caller_id = id(block), cell.hold, None
        self.acquire()
        # Call no function from here on: Python may raise KeyboardInterrupt after any call, and the
        # lock would then stay held.
        if (hold := cell.hold) is not before and hold is not None:
            # The block ends its own lease, so another thread's `release()` is not meant for it.
            hold.is_of_block, self._owners.sole = True, None
            block.hold, block.lease, caller_id = hold, hold.lease, hold.caller.id
        # The lock is exclusive, so its few entries need no index.
        inside[key] = frame, block, frame_info, caller_id, None
        return self

    @_native.Leaving
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the lease of this `with`, in any thread, unless the block already did.

        Raises:
            LockLostError: The block raised no exception, but the lease was lost.
        """
        if self._entries:
            entry = self._entries.find_exiting(self.lock_name, current_caller)
            try:
                exit_scope(lambda: self._release_block(entry[1]), exc)
            except LockLostError:
                self._entries.remove(entry)
                raise
            # Not in a `finally`, for the reason given in `Lock.__exit__`.
            self._entries.remove(entry)
        else:
            # The program used `ExitStack.push` after `acquire()`.
            exit_scope(self.release, exc)

    def _release_block(self, block: _BlockLease) -> None:
        """Releases the lease of a `with` block, or the one that the block acquired in its place."""
        hold = self._lease_cell.hold
        is_current = hold is block.hold and (hold is None or hold.lease is not None)
        if is_current or self._was_reacquired(hold, block):
            self.release()
        elif block.hold is not None and (lease := block.hold.take_lease()) is not None:
            lease._release_at_scope_end()

    def _was_reacquired(self, hold: Hold | None, block: _BlockLease) -> bool:
        """Whether the body of a `with` has released the lock and acquired it again."""
        return (
            hold is not None
            and hold.lease is not None
            and block.hold is not None
            and hold.caller.id == block.hold.caller.id
            and hold not in [entry[1].hold for entry in self._entries.copy().values()]
        )

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.
        __aexit__ = _hints.sync_only("DistributedLock", is_listed=True)

        # `_hints.HintedMeta` is not used here, as a metaclass could conflict with a subclass's.
        def __getattr__(self, name: str) -> NoReturn:
            """Raises an error that names the replacement of a redis-py method, if there is one.

            Raises:
                AttributeError: Always.
            """
            raise _hints.attribute_error(self, name, _hints.EXTEND)

    def __getstate__(self) -> dict[str, Any]:
        """Pickles the options (the URL with its password), never the lease."""
        state = self.__dict__.copy()
        for key in _PROCESS_STATE:
            del state[key]
        return state

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Restores the options from a pickle. The copy holds no lease."""
        self.__dict__.update(state)
        self._init_process_state()

    @hiding_passwords
    def __repr__(self) -> str:
        """Shows the name and this thread's lease."""
        return f"<{type(self).__name__} {self.lock_name!r} lease={self.lease!r}>"


def _reject_misplaced_arguments(lock_name: object, url: object, client: object) -> None:
    """Rejects arguments in the wrong position or of the wrong type, and shows the right call."""
    if isinstance(lock_name, Client) or isinstance(url, Client) or library_of(lock_name):
        raise InvalidArgumentError("write DistributedLock(name, client=client)")
    if isinstance(url, (int, float)):
        raise InvalidArgumentError(f"the URL is {url!r}; give times by name, such as ttl={url!r}")
    if client is not None and not isinstance(client, Client) and not library_of(client):
        raise InvalidArgumentError(
            f"client is of type {type(client).__name__}; give what fencelock.connect() returns"
        )


def _default_url() -> str:
    """Returns `DEFAULT_URL`. The first call warns of it."""
    if not _warned_of_default_url:
        _warned_of_default_url.append(True)
        _events.logger.warning(
            "DistributedLock uses %s, as neither url nor %s is set. Processes on other hosts "
            "don't share its locks: set one of the two",
            DEFAULT_URL,
            _native.URL_VARIABLE,
        )
    return DEFAULT_URL
