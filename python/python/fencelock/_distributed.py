"""`DistributedLock`: a lock with the methods of `threading.Lock`."""

from __future__ import annotations

import os
import sys
import threading
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Never, NoReturn, Self
from weakref import WeakKeyDictionary, ref

from fencelock import _events, _green, _hints, _native, _servers
from fencelock._no_gil import NO_GIL
from fencelock._options import DEFAULT_GROUP, Duration, optional_seconds, seconds, url_text
from fencelock._redis_clients import RedisClient, Server, library_of
from fencelock._scopes import Entries, Key, Origin, Place, here, surrounding, would_deadlock
from fencelock.client import Client
from fencelock.errors import (
    InvalidArgumentError,
    LockLostError,
    NotHeldError,
)
from fencelock.lease import Lease, leave
from fencelock.lock import Lock

DEFAULT_URL = "redis://localhost:6379/0"
DEFAULT_TTL: Final = 4
"""Seconds. Less than `blocking_timeout`, so that a wait outlasts the lease of a crashed holder.

On ZooKeeper, such a lease lasts up to 2 s longer.
"""

_told: list[bool] = []


class _Own:
    """The lease of a lock: one for all threads, or one for each greenlet."""

    lease: Lease | None = None
    place: Place | None = None
    """The place where the lease was acquired."""


class _PerThread(threading.local):
    """The lease of each thread."""

    lease: Lease | None = None
    place: Place | None = None


class _Owners:
    """The leases of one `DistributedLock`. That of a thread or greenlet is dropped at its end."""

    __slots__ = ("_of_greenlets", "_of_thread", "_thread_local")

    def __init__(self, thread_local: bool) -> None:
        self._thread_local = thread_local
        self._of_thread: _PerThread | _Own = _PerThread() if thread_local else _Own()
        self._of_greenlets: WeakKeyDictionary[object, _Own] = WeakKeyDictionary()

    def of_caller(self) -> _PerThread | _Own:
        greenlet = _green.greenlet() if self._thread_local else None
        if greenlet is None:
            return self._of_thread
        return self._of_greenlets.setdefault(greenlet, _Own())


_acquired: dict[Key, tuple[int, ref[DistributedLock], _Owners]] = {}
"""The fence, the object and the leases of each held lock, so that a lease outlasts its object."""


def _release(lease: Lease) -> None:
    key = lease._lock._key
    # After a loss, the entry may be that of a later holder.
    if (entry := _acquired.get(key)) is not None and entry[0] == lease.fence:
        _acquired.pop(key, None)
    lease._leave()


class _Entered:
    """The lease of a `with`, and its place."""

    __slots__ = ("lease", "place")

    def __init__(self) -> None:
        self.lease: Lease | None = None
        self.place: Place | None = None

    def is_held(self) -> bool:
        return self.lease is not None and self.lease.is_held()


class DistributedLock:
    """A lock with the methods of `threading.Lock`, for all processes and hosts that use its name.

    `acquire()` holds the lock until `release()`, and renews the lease in the background. After a
    wait without success, `acquire()` raises an error and never returns False. The object need not
    be kept: once it is gone, the same thread or task can release by a new one of the same name.

    Only the thread that acquired can release. So a `finally: release()` after a timeout can't
    release the lock of another thread. A `with` releases its own lease in any thread. With gevent
    and eventlet, each greenlet counts as a thread.

    Args:
        lock_name: The lock's name, 1 to 512 bytes in UTF-8.
        url: The server, or a client of redis-py or valkey-py as in `connect`. Default: the
            environment variable `FENCELOCK_URL`, otherwise `redis://localhost:6379/0` with a
            warning. All locks of a process with the same URL share one client, which connects at
            the first acquire.
        ttl: How many seconds a crashed holder blocks others. Default 4. That is less than
            `blocking_timeout`, so a killed program can restart at once.
        blocking_timeout: The longest wait of `acquire` in seconds; 0 makes one attempt. With None,
            only an outage of the server ends the wait, after 30 s. Default 8.
        client: The client to use instead of a URL: one of fencelock, redis-py or valkey-py.
        thread_local: Whether only the thread that acquired can release. Default True.
        group: The kind of lock under which it is measured, as in `Client.lock`.
        refused: Other arguments of redis-py's Lock. The error says what to write instead.

    Raises:
        InvalidArgumentError: An option can't be used, or both url and client are given.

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

    # Pickles of earlier releases have no group, and no server of a Redis client.
    _group: str = DEFAULT_GROUP
    _server: Server | None = None

    def __init__(
        self,
        lock_name: str,
        url: str | RedisClient | None = None,
        *,
        ttl: Duration = DEFAULT_TTL,
        blocking_timeout: Duration | None = 8,
        client: Client | RedisClient | None = None,
        thread_local: bool = True,
        group: str = DEFAULT_GROUP,
        **refused: Never,
    ) -> None:
        """Describes the lock. Nothing is sent."""
        _refuse_mix_up(lock_name, url, client)
        _hints.refuse("DistributedLock()", lock_name, refused, _hints.DISTRIBUTED_LOCK)
        if url is not None and client is not None:
            raise InvalidArgumentError(
                f"lock {lock_name!r}: both url and client are given; give one", lock=lock_name
            )
        self.lock_name = lock_name
        other = client if url is None else url
        self._server = _servers.of_client(other) if library_of(other) else None
        self._url = None if url is None or self._server else url_text(url)
        self._ttl = ttl
        self._group = group
        self._limit = optional_seconds(blocking_timeout, "blocking_timeout")
        self._client = client if isinstance(client, Client) else None
        self._thread_local = thread_local
        self._begin()

    def _begin(self) -> None:
        """Makes the state that belongs to this process."""
        self._used = self._client or _servers.shared(Client, self._server or _server(self._url))
        self._lock = self._describe()
        self._owners = _Owners(self._thread_local)
        self._has_tried = False
        self._entries: Entries[_Entered] = Entries(self.lock_name)

    @property
    def _own(self) -> _PerThread | _Own:
        """The place of the caller's lease."""
        return self._owners.of_caller()

    def _describe(self) -> Lock:
        return self._used.lock(self.lock_name, ttl=self._ttl, group=self._group)

    def _current(self) -> Lock:
        """The lock of the present name."""
        if self._lock.name != self.lock_name:
            self._lock = self._describe()
        return self._lock

    @property
    def lease(self) -> Lease | None:
        """This thread's lease, for `check()` and `remaining()`; None if it holds nothing."""
        return self._own.lease

    def _held(self, advice: str) -> Lease:
        """Returns this thread's lease.

        Raises:
            NotHeldError: This thread holds nothing.
        """
        lease = self._own.lease
        if lease is None:
            raise NotHeldError(
                f"lock {self.lock_name!r}: this thread does not hold it; {advice}, in the thread "
                "that acquired it, or set thread_local=False",
                lock=self.lock_name,
            )
        return lease

    @property
    def fence(self) -> int:
        """The fencing token of this thread's lease, larger than that of every earlier holder.

        Raises:
            NotHeldError: This thread holds nothing.
        """
        return self._held("read its fence between acquire() and release()").fence

    def owned(self) -> bool:
        """Whether this thread holds the lock at this moment. It needs no round trip."""
        lease = self._own.lease
        return lease is not None and lease.is_held()

    def locked(self) -> bool:
        """Whether any client holds the lock at this moment. It asks the server.

        Raises:
            FencelockError: As `Client.inspect`.
        """
        return bool(self._used.inspect(self.lock_name).holders)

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
            timeout: The longest wait of this call in seconds. Default: the lock's
                `blocking_timeout`.
            blocking_timeout: redis-py's name of `timeout`.

        Returns:
            True once the lock is held. With `blocking=False`, False if another client has it.

        Raises:
            AcquireTimeoutError: The time to wait was over, and another client still held the lock.
            InvalidArgumentError: An argument has a wrong type, or two arguments contradict.
            WouldDeadlockError: This thread holds the lock already.
            UnavailableError: The server can't be reached.
            FencelockError: As `Lock.acquire`.
        """
        limit = self._limit
        if blocking is not True or timeout is not None or blocking_timeout is not None:
            limit = self._chosen_limit(blocking, timeout, blocking_timeout)
        own, caller, lock, this = self._own, here(), self._current(), ref(self)
        self._has_tried = True
        # A web framework may have entered for another request on this thread, which can wait.
        # A lease that any thread may release is no reason not to wait.
        if self._thread_local and own.lease is not None and own.lease in surrounding():
            raise would_deadlock(
                "this thread holds it already, and would wait for itself; release it first",
                lock._key,
                limited=limit is not None,
            )
        place = caller if self._thread_local else None
        if blocking:
            lease = lock._acquire(limit, place)
        elif (tried := lock._try_acquire(None, place)) is not None:
            lease = tried
        else:
            return False
        own.lease, own.place = lease, caller
        _acquired[lock._key] = lease._native.fence, this, self._owners
        return True

    def _chosen_limit(
        self, blocking: bool, timeout: Duration | None, blocking_timeout: Duration | None
    ) -> float | None:
        """Returns the longest wait of one `acquire`, in seconds."""
        wrong = None
        # 0 and 1 work as with `threading.Lock`. Another number is probably meant as a time.
        if not isinstance(blocking, int) or blocking not in (0, 1):
            wrong = (
                f"blocking is {blocking!r}; give True or False, and timeout for the time to wait"
            )
        elif timeout is not None and blocking_timeout is not None:
            wrong = "timeout and blocking_timeout mean the same; give one"
        elif not blocking and (timeout is not None or blocking_timeout is not None):
            wrong = "blocking=False does not wait; leave it out, or the timeout"
        if wrong:
            raise InvalidArgumentError(f"lock {self.lock_name!r}: {wrong}", lock=self.lock_name)
        if timeout is not None:
            return seconds(timeout, "timeout")
        if blocking_timeout is not None:
            return seconds(blocking_timeout, "blocking_timeout")
        return self._limit

    def reacquire(self) -> bool:
        """Renews the lease now, for its full TTL. Background renewal goes on as before.

        Returns:
            True.

        Raises:
            NotHeldError: This thread holds nothing.
            FencelockError: As `Lease.renew`.
        """
        self._held("renew between acquire() and release()").renew()
        return True

    def release(self) -> bool:
        """Releases the lock that this thread acquired.

        Returns:
            True.

        Raises:
            NotHeldError: This thread holds nothing. Another thread's lock stays as it is.
            LockLostError: The lease was lost before.
            UnavailableError: The server did not confirm the release. It is repeated in the
                background until the lease ends.
        """
        own = self._own if self._has_tried else self._of_discarded() or self._own
        lease = own.lease or self._held("release once")
        own.lease = None
        _release(lease)
        return True

    def _of_discarded(self) -> _PerThread | _Own | None:
        """Returns the place of a lease that the caller acquired by an object which is gone.

        Only an object that has never tried to acquire may release it. Otherwise, a
        `finally: release()` after a timeout would release the lock of an outer caller.
        """
        entry = _acquired.get(self._current()._key)
        if entry is None or entry[1]() is not None:
            return None
        own, is_shared = entry[2].of_caller(), not (self._thread_local or entry[2]._thread_local)
        return own if is_shared or own.place == here() else None

    def __enter__(self) -> Self:
        """Acquires the lock, as `acquire()`."""
        frame, inside = sys._getframe().f_back, self._entries.inside
        origin = Origin(frame) if NO_GIL else None
        own, entered = self._own, _Entered()
        before = own.lease
        self.acquire()
        # No calls from here on: Ctrl-C may come after one, and the lock would stay taken.
        if own.lease is not before:
            entered.lease, entered.place = own.lease, own.place
        inside += [(frame, entered, origin)]
        return self

    @_native.Leaving
    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Releases the lease of this `with`, in whatever thread it ends, unless the body has.

        Raises:
            LockLostError: The body ended well, but the lease was lost.
        """
        if self._entries.inside:
            entry = self._entries.entry()
            try:
                leave(lambda: self._give_back(entry[1]), exc)
            except LockLostError:
                self._entries.end(entry)
                raise
            # Not in a `finally`: after an exception of the program's, the entry is still needed.
            self._entries.end(entry)
        else:
            # The program used `ExitStack.push` after `acquire()`.
            leave(self.release, exc)

    def _give_back(self, entered: _Entered) -> None:
        own = self._own
        if own.lease is entered.lease or self._is_taken_anew(own, entered):
            self.release()
        elif entered.lease is not None:
            _release(entered.lease)

    def _is_taken_anew(self, own: _PerThread | _Own, entered: _Entered) -> bool:
        """Whether the body of a `with` has released the lock and acquired it again."""
        others = [entry[1].lease for entry in self._entries.inside.copy()]
        return own.lease is not None and own.place == entered.place and own.lease not in others

    if not TYPE_CHECKING:  # A checker knows what is missing.
        __aenter__ = _hints.is_synchronous("DistributedLock", is_listed=True)

        # Programs derive from this class, so it has no metaclass.
        def __getattr__(self, name: str) -> NoReturn:
            """Says what to write instead.

            Raises:
                AttributeError: Always.
            """
            raise _hints.missing(self, name, _hints.EXTEND)

    def __getstate__(self) -> dict[str, Any]:
        """Pickles the options (the URL with its password), never the lease."""
        state = self.__dict__.copy()
        for key in ("_used", "_lock", "_owners", "_has_tried", "_entries"):
            del state[key]
        return state

    def __setstate__(self, state: dict[str, Any]) -> None:
        """Describes the same lock in this process, without a lease."""
        self.__dict__.update(state)
        self._begin()

    def __repr__(self) -> str:
        """Shows the name and this thread's lease."""
        return f"<{type(self).__name__} {self.lock_name!r} lease={self._own.lease!r}>"


def _refuse_mix_up(lock_name: object, url: object, client: object) -> None:
    """Refuses wrong things in the place of a name, a URL or a client, with a hint."""
    if isinstance(lock_name, Client) or isinstance(url, Client) or library_of(lock_name):
        raise InvalidArgumentError("write DistributedLock(name, client=client)")
    if isinstance(url, (int, float)):
        raise InvalidArgumentError(f"the URL is {url!r}; give times by name, such as ttl={url!r}")
    if client is not None and not isinstance(client, Client) and not library_of(client):
        raise InvalidArgumentError(
            f"client is of type {type(client).__name__}; give what fencelock.connect() returns"
        )


def _server(url: str | None) -> Server:
    """Returns the server of a URL, or the default one."""
    chosen = url if url is not None else os.environ.get(_native.URL_VARIABLE)
    if not chosen:
        chosen = DEFAULT_URL
        if not _told:
            _told.append(True)
            _events.logger.warning(
                "DistributedLock uses %s, as neither url nor %s is set. Processes on other hosts "
                "don't share its locks: set one of the two",
                DEFAULT_URL,
                _native.URL_VARIABLE,
            )
    return Server(chosen)
