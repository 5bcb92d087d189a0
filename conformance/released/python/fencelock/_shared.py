from __future__ import annotations
import itertools
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, ClassVar, Generic, NoReturn, Self, TypeVar
from weakref import WeakSet
from fencelock import _events, _green, _hints, _native, _options, _scopes, _workers
from fencelock._options import DEFAULT_GROUP, Duration, TlsParts, flag, optional_seconds, seconds, text, whole
from fencelock._scopes import Entries, Key, Place
from fencelock.errors import LossReason
LeaseT = TypeVar('LeaseT', bound='LeaseBase')
OnLost = Callable[[LeaseT], object]
_callback_numbers = itertools.count(1)
_untold: set[LeaseBase] = set()
live: WeakSet[ClientBase] = WeakSet()

class ClientBase(metaclass=_hints.Explained):
    __slots__ = ('__weakref__', '_grace_end', '_native', '_store')
    _title: ClassVar[str]

    def __init__(self, native: _native.Client) -> None:
        """Made by `connect` only."""
        if not isinstance(native, _native.Client):
            raise TypeError(f"write {self._title.removesuffix('Client')}connect(url)")
        self._native = native
        self._store = (native.server, native.prefix)
        self._grace_end: float | None = None
        live.add(self)
        _events.start()
        _workers.watch()

    @classmethod
    def _open(cls, url: str, prefix: str | None=None, connect_timeout: Duration | None=None, response_timeout: Duration | None=None, tls: TlsParts | None=None, *, lazy: bool) -> Self:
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

@_hints.explaining(_hints.NOT_IN_LOCK)
class LockBase(Generic[LeaseT], metaclass=_hints.Explained):
    __slots__ = ('__weakref__', '_client', '_confirm_release', '_entries', '_group', '_key', '_label', '_linger', '_max_hold', '_min_replicas', '_name', '_native', '_on_lost', '_patience', '_renew', '_shared', '_slots', '_ttl')
    _title: ClassVar[str]

    def __init__(self, client: ClientBase, name: str, *, ttl: Duration, renew: bool, max_hold: Duration | None, label: str, group: str=DEFAULT_GROUP, min_replicas: int, shared: bool, slots: int | None, linger: Duration | None, confirm_release: bool=True, on_lost: OnLost[LeaseT] | None) -> None:
        """Made by `Client.lock` only."""
        self._name = text(name, 'the name')
        self._ttl = seconds(ttl, 'ttl')
        self._renew = flag(renew, 'renew')
        self._max_hold = optional_seconds(max_hold, 'max_hold')
        self._label = text(label, 'the label')
        self._group = text(group, 'the group')
        self._on_lost = None if on_lost is None else _options.on_lost(on_lost)
        self._client = client
        self._entries: Entries[LeaseT] = Entries(name)
        self._key: Key = (*client._store, name)
        self._min_replicas = whole(min_replicas, 'min_replicas')
        self._patience: float | None = None
        self._shared = flag(shared, 'shared')
        self._slots = None if slots is None else whole(slots, 'slots', 1)
        self._linger = optional_seconds(linger, 'linger')
        self._confirm_release = flag(confirm_release, 'confirm_release')
        self._native = _native.Lock(client._native, name, self._ttl, renew, self._max_hold, label, self._min_replicas, shared, self._slots, self._linger, confirm_release, group)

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

    def _taking(self, native: _native.Lock) -> Self:
        ...

    def _take_lingering(self, place: Place | None) -> LeaseT | None:
        ...

    def _held(self, native: _native.Lease, place: Place | None) -> LeaseT:
        ...

    def _has_room_for_others(self) -> bool:
        ...
    if not TYPE_CHECKING:

        def __new__(cls, client: object=None, *_name: object, **options: object) -> Self:
            ...

    def __reduce__(self) -> NoReturn:
        ...

    def __repr__(self) -> str:
        ...

@_hints.explaining(_hints.EXTEND)
class LeaseBase(metaclass=_hints.Explained):
    __slots__ = ('__weakref__', '_callbacks', '_lock', '_native')
    _title: ClassVar[str]

    def __init__(self, native: _native.Lease, lock: LockBase[Any]) -> None:
        """Made by `Lock.acquire` only."""
        self._native = native
        self._lock = lock
        self._callbacks: dict[int, Callable[[Any], object]] = {}

    def _keep(self, callback: Callable[[Any], object]) -> int:
        ...

    def _lost(self, number: int) -> None:
        ...

    def _await_callbacks(self) -> None:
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
