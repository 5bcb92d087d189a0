"""Base classes of the synchronous and asynchronous APIs, with everything that never waits."""

from __future__ import annotations

import itertools
import sys
import time
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn, Self, cast

from fencelock import _native
from fencelock._arguments import _hints, _options
from fencelock._arguments._options import (
    DEFAULT_TTL,
    LOCK_OPTIONS,
    Duration,
    LockOptions,
    TlsParts,
    check_name,
    check_str,
    lock_options,
    optional_seconds,
)
from fencelock._process import _events, _greenlets, _workers
from fencelock._process._clients import keep_for_leases, live_clients
from fencelock._process._credentials import (
    CredentialsFunction,
    CredentialSource,
    RunCoroutine,
    run_in_new_loop,
)
from fencelock._process._leases import LockKey, ThreadLeases
from fencelock._redis._clients import Provider
from fencelock._scopes import _tracking
from fencelock._scopes._entries import Entries
from fencelock._scopes._tracking import CallerId, this_thread
from fencelock._secrets import hiding_passwords
from fencelock._transactions import _holds
from fencelock.errors import LossReason

if TYPE_CHECKING:
    from fencelock._redis._connecting import LazyCheck
    from fencelock._transactions._transaction import PendingJob

type OnLost[LeaseT: LeaseBase] = Callable[[LeaseT], object]

callback_ids = itertools.count(1)

_leases_awaiting_callbacks: set[LeaseBase] = set()
"""Lost leases whose callbacks have not run yet. The program may have dropped these leases."""


class ClientBase(metaclass=_hints.HintedMeta):
    """The state and the non-waiting methods of both `Client` classes."""

    # Here and in locks and leases, `__dict__` lets a test patch the methods of one object.
    __slots__ = (
        "__dict__",
        "__weakref__",
        "_credentials",
        "_grace_end",
        "_native",
        "_store",
        "_unchecked",
    )

    _display_name: ClassVar[str]
    """The public name of the class, for `repr` and errors."""
    _is_async: ClassVar[bool] = False

    def __init__(self, native: _native.Client) -> None:
        """Not for direct use: call `connect`."""
        if not isinstance(native, _native.Client):
            raise TypeError(f"write {self._display_name.removesuffix('Client')}connect(url)")
        self._native = native
        self._store = native.server, native.prefix
        self._grace_end: float | None = None
        # A lazy `connect` checks the Redis client that it was given at the first acquire. This is
        # None once that check has passed, or if there is none.
        self._unchecked: LazyCheck | None = None
        self._credentials: CredentialSource | None = None
        live_clients.add(self)
        _events.start()
        _workers.register_finalizer()

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        # `is_finalizing` is bound as a default argument, as the interpreter's exit may have cleared
        # this module's globals.
        if not is_finalizing() and hasattr(self, "_credentials"):
            keep_for_leases(self)

    @classmethod
    def _open(
        cls,
        url: str,
        prefix: str | None = None,
        connect_timeout: Duration | None = None,
        response_timeout: Duration | None = None,
        tls: TlsParts | None = None,
        *,
        lazy: bool,
        credentials: CredentialsFunction | None = None,
        provider: Provider | None = None,
        recovery_pause: Duration | None = None,
        danger_accept_unsafe_server: bool = False,
    ) -> Self:
        if credentials is None and provider is not None:
            credentials = provider.function(has_loop=cls._is_async)
        source = None
        if credentials is not None:
            source = CredentialSource(credentials, cls._coroutine_runner())
        # Start the event thread first: connecting may log a warning, such as a fallback to plain
        # text.
        _events.start()
        hub = None if lazy else _greenlets.current_hub()
        native = _native.Client(
            url,
            None if prefix is None else check_str(prefix, "the prefix"),
            optional_seconds(connect_timeout, "connect_timeout"),
            optional_seconds(response_timeout, "response_timeout"),
            tls,
            lazy or hub is not None,
            None if source is None else source.id,
            optional_seconds(recovery_pause, "recovery_pause"),
            _options.check_bool(danger_accept_unsafe_server, "danger_accept_unsafe_server"),
        )
        if hub is not None:
            hub.run(native.begin_connect)
        client = cls(native)
        client._credentials = source
        return client

    @staticmethod
    def _coroutine_runner() -> RunCoroutine:
        """Returns the function that runs an asynchronous `credentials` of a new client."""
        return run_in_new_loop

    def _is_used_by_caller(self) -> bool:
        """Whether the caller's scope holds a lease of this client, which `close` would await."""
        return any(lease._lock._client is self for lease in _tracking.enclosing_leases())

    def _begin_close(self, grace: float) -> None:
        """Starts closing in the background. At exit, Python waits out the grace period."""
        self._grace_end = time.monotonic() + grace
        # The result goes to a throwaway port, as no caller waits for it.
        self._native.begin_close(_native.Port(), 0, grace)

    def _grace_left(self) -> float:
        """Returns the seconds left of a background close's grace period; 0 if there is none."""
        return 0 if self._grace_end is None else max(0, self._grace_end - time.monotonic())

    @property
    def server(self) -> str:
        """The server's URL, without password."""
        return self._native.server

    def __reduce__(self) -> NoReturn:
        """Prevents pickling and copying. Connect in the other process instead.

        Raises:
            TypeError: Always.
        """
        raise TypeError("a Client can't be pickled or copied; connect in the other process")

    def __repr__(self) -> str:
        """Shows the server, without password."""
        return f"<{self._display_name} {self.server}>"


@_hints.with_hints(_hints.NOT_IN_LOCK)
class LockBase[LeaseT: LeaseBase](metaclass=_hints.HintedMeta):
    """The options and the non-waiting methods of both `Lock` classes."""

    __slots__ = (
        "__dict__",
        "__weakref__",
        "_client",
        "_enter_timeout",
        "_entries",
        "_key",
        "_name",
        "_native",
        "_on_lost",
        "_options",
        "_others",
    )

    _display_name: ClassVar[str]

    def __init__(
        self, client: ClientBase, name: str, *, on_lost: OnLost[LeaseT] | None, **options: object
    ) -> None:
        """Not for direct use: call `Client.lock`."""
        defaults = {option: default for option, (default, _) in LOCK_OPTIONS.items()}
        self._initialize(client, name, lock_options(*(defaults | options).values()), on_lost)

    def _initialize(
        self, client: ClientBase, name: str, options: LockOptions, on_lost: OnLost[LeaseT] | None
    ) -> None:
        """Sets all attributes. `Client.lock` calls this on a bare object.

        Passing the keywords through `__new__` and `__init__` would cost more than all of this.
        """
        self._name = name if type(name) is str else check_name(name)
        self._options = options
        self._on_lost = None if on_lost is None else _options.check_on_lost(on_lost)
        self._client = client
        self._entries: Entries[LeaseT] = Entries()
        server, prefix = client._store
        self._key: LockKey = (server, prefix, name)
        # The locks that `lock_all` acquires together with this one.
        self._others: tuple[LockBase[Any], ...] = ()
        # The timeout of a `with` in seconds. Only `once` sets it.
        self._enter_timeout: float | None = None
        self._native = options.native.lock(client._native, name)

    @property
    def name(self) -> str:
        """The lock's name."""
        return self._name

    @property
    def ttl(self) -> float:
        """How many seconds a lease lasts without renewal."""
        ttl = self._options.ttl
        return self._client._native.default_ttl if ttl is DEFAULT_TTL else ttl

    @property
    def renew(self) -> bool:
        """Whether a lease is renewed in the background."""
        return self._options.renew

    @property
    def max_hold(self) -> float | None:
        """The longest time that a lease is held, in seconds; None: no limit."""
        return self._options.max_hold

    @property
    def label(self) -> str:
        """The label as it was given. If it is empty, `Client.inspect` shows host and process."""
        return self._options.label

    @property
    def group(self) -> str:
        """The group under which the lock's metrics are reported."""
        return self._options.group

    @property
    def min_replicas(self) -> int:
        """How many replicas must have the lock before it is granted."""
        return self._options.min_replicas

    @property
    def shared(self) -> bool:
        """Whether others may hold the lock too if they also set `shared`."""
        return self._options.shared

    @property
    def slots(self) -> int | None:
        """The semaphore's number of slots; None for an exclusive or a `shared` lock."""
        return self._options.slots

    @property
    def linger(self) -> float | None:
        """How many seconds this client may keep the lock while another one waits; None: never."""
        return self._options.linger

    @property
    def confirm_release(self) -> bool:
        """Whether the end of a `with` waits for the server's response to its release."""
        return self._options.confirm_release

    @property
    def outlast_outage(self) -> bool:
        """Whether a wait without a timeout continues through an outage of any length."""
        return self._options.outlast_outage

    @property
    def until_commit(self) -> bool:
        """Whether a release inside a database transaction is put off until the transaction ends."""
        return self._options.until_commit

    def _for_campaign(self) -> Self:
        """Returns a copy of this lock for an election: its waits get no default timeout."""
        settings = _native.Settings([*self._options.given, ("campaign", True)])
        return self._with_native(settings.lock(self._client._native, self._name))

    def _with_native(self, native: _native.Lock) -> Self:
        """Returns a copy of this lock that acquires `native` instead."""
        lock = object.__new__(type(self))
        for known in type(self).__mro__:
            for slot in vars(known).get("__slots__", ()):
                if slot not in ("__dict__", "__weakref__"):
                    setattr(lock, slot, getattr(self, slot))
        lock._native, lock._name = native, native.name
        lock._key = (*self._client._store, native.name)
        lock._entries = Entries()
        return lock

    def _with_options(self, **changes: object) -> Self:
        """Returns a copy of this lock with other values of some options."""
        given = {option: getattr(self._options, option) for option in LOCK_OPTIONS}
        options = lock_options(*(given | changes).values())
        lock = self._with_native(options.native.lock(self._client._native, self._name))
        lock._options = options
        return lock

    def _take_lingering(self, caller_id: CallerId | None) -> LeaseT | None:
        """Acquires the lock if this client still has it through `linger` and no caller holds it.

        This never waits, so it needs no check for a deadlock.
        """
        native = None if self._options.linger is None else self._native.take_lingering()
        return None if native is None else self._wrap_lease(native, caller_id)

    def _wrap_lease(self, native: _native.Lease, caller_id: CallerId | None) -> LeaseT:
        """Wraps the engine's lease. With a `caller_id`, it also begins a scope for that caller."""
        raise NotImplementedError

    def _reuse_lease(self, kept: LeaseBase) -> LeaseT:
        """Returns `kept`, a lease that a database transaction keeps, for this lock's acquire."""
        if kept._lock._client._is_async == self._client._is_async:
            lease = cast("LeaseT", kept)
            if self._on_lost is not None and self._on_lost not in kept._callbacks.values():
                cast("Any", lease).on_lost(self._on_lost)
        else:
            lease = self._wrap_lease(kept._native, None)
            lease._was_kept, lease._job, lease._owners = True, kept._job, kept._owners
        return lease

    def _allows_many_holders(self) -> bool:
        return self.shared or self.slots is not None

    def _is_renewed_indefinitely(self) -> bool:
        return self._options.renew and self._options.max_hold is None

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.

        def __new__(cls, client: object = None, *_name: object, **options: object) -> Self:
            """Prevents creating a lock directly.

            Raises:
                TypeError: The caller is not `Client.lock`.
            """
            if not options or not isinstance(client, ClientBase):
                raise TypeError("write client.lock(name), or DistributedLock(name)")
            return super().__new__(cls)

    def __bool__(self) -> NoReturn:
        """Prevents `if client.lock(name):` and `with a and b:`, which would work without a lock.

        Raises:
            TypeError: Always.
        """
        raise _hints.truth_error(f"lock {self._name!r}")

    def __reduce__(self) -> NoReturn:
        """Prevents pickling and copying. Connect and create the lock in the other process instead.

        Raises:
            TypeError: Always.
        """
        raise TypeError("a Lock can't be pickled or copied; describe it anew with client.lock()")

    @hiding_passwords
    def __repr__(self) -> str:
        """Shows name, kind, TTL and server."""
        kind = " shared" if self.shared else f" slots={self.slots}" if self.slots else ""
        return (
            f"<{self._display_name} {self.name!r}{kind} ttl={self.ttl:g} at {self._client.server}>"
        )


@_hints.with_hints(_hints.EXTEND)
class LeaseBase(metaclass=_hints.HintedMeta):
    """The state and the non-waiting methods of both `Lease` classes."""

    __slots__ = (
        "__dict__",
        "__weakref__",
        "_callbacks",
        "_hold",
        "_lock",
        "_native",
        "_task_thread",
        "_thread",
    )

    _display_name: ClassVar[str]
    # The following attributes have class defaults instead of slots, so that a lease that never sets
    # them doesn't pay for them.
    _was_kept = False
    """Whether a database transaction has ever kept the lease held past the program's release."""
    _is_streamed = False
    """Whether a streaming response releases the lease, instead of the scope that is ending."""
    _job: PendingJob | None = None
    """The last job of `once` or `every` that has finished under this lease."""
    _owners: _holds.Owners = frozenset()
    """The transactions that keep this lease, and may reuse it."""

    def __init__(self, native: _native.Lease, lock: LockBase[Any]) -> None:
        """Not for direct use: call `Lock.acquire`."""
        self._native = native
        # Keep the lock, and through it the client, alive for as long as the lease exists.
        self._lock = lock
        self._callbacks: dict[int, Callable[[Any], object]] = {}
        # The thread of the task that has entered this lease's scope, if a task has.
        self._task_thread: ThreadLeases | None = None
        self._thread = this_thread.leases
        self._thread.add(self)
        # Finds the database transactions that were used since the last acquire.
        self._hold = _holds.UNSEEN

    def _is_held_indefinitely(self) -> bool:
        """Whether the lease is held and won't expire: it is renewed, without `max_hold`."""
        return self._lock._is_renewed_indefinitely() and self._native.is_held()

    def _is_in_use(self) -> bool:
        """Whether a scope of this lease may still be open."""
        return self._native.is_held()

    def _leases_of(self, key: LockKey | None) -> Sequence[LeaseBase]:
        """Returns this lease in a tuple if `key` is its lock's key or None; otherwise `()`.

        `HeldSet` has the same method, so that a scope can hold either a lease or a set.
        """
        return (self,) if key in (None, self._lock._key) else ()

    def _add_callback(self, callback: Callable[[Any], object]) -> int:
        """Stores an `on_lost` callback for the lifetime of the lease, and returns its id."""
        callback_id = next(callback_ids)
        self._callbacks[callback_id] = callback
        return callback_id

    def _run_callback(self, callback_id: int) -> None:
        """Runs the `on_lost` callback with this id, unless it has already run."""
        callback = self._callbacks.pop(callback_id, None)
        if not self._callbacks:
            _leases_awaiting_callbacks.discard(self)
        if callback is not None:
            _events.run_callback(callback, self)

    def _keep_until_notified(self) -> None:
        """Keeps a lost lease alive until its callbacks have run, as its holder may now drop it."""
        if self._callbacks:
            _leases_awaiting_callbacks.add(self)
            # Without the GIL, the last callback may have run between these lines.
            if not self._callbacks:
                _leases_awaiting_callbacks.discard(self)

    @property
    def name(self) -> str:
        """The lock's name."""
        return self._native.name

    @property
    def fence(self) -> int:
        """The fencing token: larger than that of every earlier lease of this lock, below 2^53."""
        return self._native.fence

    @property
    def replicas(self) -> int:
        """How many replicas had the lock when it was granted; 0 without `min_replicas`."""
        return self._native.replicas

    @property
    def slot(self) -> int:
        """This holder's slot in a semaphore, counted from 0. No other holder has the same slot."""
        return self._native.slot

    @property
    def waited(self) -> float:
        """How many seconds the caller was in the queue; 0 if its first attempt got the lock."""
        return self._native.waited

    def is_held(self) -> bool:
        """Whether the lock is held at this moment. It needs no round trip."""
        return self._native.is_held()

    def remaining(self) -> float:
        """How many seconds the lease lasts without renewal; 0 if it is not held."""
        return self._native.remaining()

    def lost_reason(self) -> LossReason | None:
        """The reason of the loss; None if the lease is not lost."""
        reason = self._native.lost_reason()
        return None if reason is None else LossReason(reason)

    def check(self) -> None:
        """Raises if the lease is not held any more. Call it between the steps of long work.

        Raises:
            LockLostError: The lease was lost. `reason` says why.
            NotHeldError: The lease was released.
        """
        self._native.check()

    def __reduce__(self) -> NoReturn:
        """Prevents pickling and copying, as a lease belongs to the process that acquired it.

        Raises:
            TypeError: Always.
        """
        raise TypeError("a Lease can't be pickled or copied; it belongs to its process")

    @hiding_passwords
    def __repr__(self) -> str:
        """Shows name, fence and state."""
        state = "held" if self.is_held() else (self.lost_reason() or "released")
        return f"<{self._display_name} {self.name!r} fence={self.fence} {state}>"
