from __future__ import annotations
import itertools
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, ClassVar, Generic, NoReturn, Self, TypeVar
from fencelock import _native
from fencelock._arguments import _hints, _options
from fencelock._arguments._options import DEFAULT_TTL, LOCK_OPTIONS, Duration, LockOptions, TlsParts, check_name, check_str, lock_options, optional_seconds
from fencelock._process import _events, _greenlets, _workers
from fencelock._process._clients import live_clients
from fencelock._process._credentials import CredentialsFunction, CredentialSource, RunCoroutine, run_in_new_loop
from fencelock._process._leases import LockKey, ThreadLeases
from fencelock._redis._clients import Provider
from fencelock._scopes import _tracking
from fencelock._scopes._entries import Entries
from fencelock._scopes._tracking import CallerId, this_thread
from fencelock.errors import LossReason
LeaseT = TypeVar('LeaseT', bound='LeaseBase')
OnLost = Callable[[LeaseT], object]
_callback_ids = itertools.count(1)
_leases_awaiting_callbacks: set[LeaseBase] = set()

class ClientBase(metaclass=_hints.HintedMeta):
    __slots__ = ('__dict__', '__weakref__', '_credentials', '_grace_end', '_native', '_store')
    _display_name: ClassVar[str]
    _is_async: ClassVar[bool] = False

    def __init__(self, native: _native.Client) -> None:
        """Not for direct use: call `connect`."""
        if not isinstance(native, _native.Client):
            raise TypeError(f"write {self._display_name.removesuffix('Client')}connect(url)")
        self._native = native
        self._store = (native.server, native.prefix)
        self._grace_end: float | None = None
        self._credentials: CredentialSource | None = None
        live_clients.add(self)
        _events.start()
        _workers.register_finalizer()

    @classmethod
    def _open(cls, url: str, prefix: str | None=None, connect_timeout: Duration | None=None, response_timeout: Duration | None=None, tls: TlsParts | None=None, *, lazy: bool, credentials: CredentialsFunction | None=None, provider: Provider | None=None) -> Self:
        ...

    @staticmethod
    def _coroutine_runner() -> RunCoroutine:
        ...

    def _is_used_by_caller(self) -> bool:
        ...

    def _begin_close(self, grace: float) -> None:
        ...

    def _grace_left(self) -> float:
        ...

    @property
    def server(self) -> str:
        ...

    def __reduce__(self) -> NoReturn:
        ...

    def __repr__(self) -> str:
        ...

@_hints.with_hints(_hints.NOT_IN_LOCK)
class LockBase(Generic[LeaseT], metaclass=_hints.HintedMeta):
    __slots__ = ('__dict__', '__weakref__', '_client', '_enter_timeout', '_entries', '_key', '_name', '_native', '_on_lost', '_options', '_others')
    _display_name: ClassVar[str]

    def __init__(self, client: ClientBase, name: str, *, on_lost: OnLost[LeaseT] | None, **options: object) -> None:
        """Not for direct use: call `Client.lock`."""
        defaults = {option: default for option, (default, _) in LOCK_OPTIONS.items()}
        self._initialize(client, name, lock_options(*(defaults | options).values()), on_lost)

    def _initialize(self, client: ClientBase, name: str, options: LockOptions, on_lost: OnLost[LeaseT] | None) -> None:
        ...

    @property
    def name(self) -> str:
        ...

    @property
    def ttl(self) -> float:
        ...

    @property
    def renew(self) -> bool:
        ...

    @property
    def max_hold(self) -> float | None:
        ...

    @property
    def label(self) -> str:
        ...

    @property
    def group(self) -> str:
        ...

    @property
    def min_replicas(self) -> int:
        ...

    @property
    def shared(self) -> bool:
        ...

    @property
    def slots(self) -> int | None:
        ...

    @property
    def linger(self) -> float | None:
        ...

    @property
    def confirm_release(self) -> bool:
        ...

    @property
    def outlast_outage(self) -> bool:
        ...

    def _with_native(self, native: _native.Lock) -> Self:
        ...

    def _take_lingering(self, caller_id: CallerId | None) -> LeaseT | None:
        ...

    def _wrap_lease(self, native: _native.Lease, caller_id: CallerId | None) -> LeaseT:
        ...

    def _allows_many_holders(self) -> bool:
        ...
    if not TYPE_CHECKING:

        def __new__(cls, client: object=None, *_name: object, **options: object) -> Self:
            ...

    def __reduce__(self) -> NoReturn:
        ...

    def __repr__(self) -> str:
        ...

@_hints.with_hints(_hints.EXTEND)
class LeaseBase(metaclass=_hints.HintedMeta):
    __slots__ = ('__dict__', '__weakref__', '_callbacks', '_lock', '_native', '_task_thread', '_thread')
    _display_name: ClassVar[str]

    def __init__(self, native: _native.Lease, lock: LockBase[Any]) -> None:
        """Not for direct use: call `Lock.acquire`."""
        self._native = native
        self._lock = lock
        self._callbacks: dict[int, Callable[[Any], object]] = {}
        self._task_thread: ThreadLeases | None = None
        self._thread = this_thread.leases
        self._thread.add(self)

    def _is_held_indefinitely(self) -> bool:
        ...

    def _add_callback(self, callback: Callable[[Any], object]) -> int:
        ...

    def _run_callback(self, callback_id: int) -> None:
        ...

    def _keep_until_notified(self) -> None:
        ...

    @property
    def name(self) -> str:
        ...

    @property
    def fence(self) -> int:
        ...

    @property
    def replicas(self) -> int:
        ...

    @property
    def slot(self) -> int:
        ...

    @property
    def waited(self) -> float:
        ...

    def is_held(self) -> bool:
        ...

    def remaining(self) -> float:
        ...

    def lost_reason(self) -> LossReason | None:
        ...

    def check(self) -> None:
        ...

    def __reduce__(self) -> NoReturn:
        ...

    def __repr__(self) -> str:
        ...
