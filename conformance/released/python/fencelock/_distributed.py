from __future__ import annotations
import os
import sys
import threading
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Never, NoReturn, Self
from weakref import WeakKeyDictionary
from fencelock import _events, _green, _hints, _native, _servers
from fencelock._no_gil import NO_GIL
from fencelock._options import DEFAULT_GROUP, Duration, optional_seconds, seconds, url_text
from fencelock._redis_clients import RedisClient, Server, library_of
from fencelock._scopes import Entries, Origin, Place, here, surrounding, would_deadlock
from fencelock.client import Client
from fencelock.errors import InvalidArgumentError, LockLostError, NotHeldError
from fencelock.lease import Lease, leave
from fencelock.lock import Lock
DEFAULT_URL = 'redis://localhost:6379/0'
DEFAULT_TTL: Final = 4
_told: list[bool] = []

class _Own:
    lease: Lease | None = None
    place: Place | None = None

class _PerThread(threading.local):
    lease: Lease | None = None
    place: Place | None = None

class _Entered:
    __slots__ = ('lease', 'place')

    def __init__(self) -> None:
        self.lease: Lease | None = None
        self.place: Place | None = None

    def is_held(self) -> bool:
        ...

class DistributedLock:
    _group: str = DEFAULT_GROUP
    _server: Server | None = None

    def __init__(self, lock_name: str, url: str | RedisClient | None=None, *, ttl: Duration=DEFAULT_TTL, blocking_timeout: Duration | None=8, client: Client | RedisClient | None=None, thread_local: bool=True, group: str=DEFAULT_GROUP, **refused: Never) -> None:
        """Describes the lock. Nothing is sent."""
        _refuse_mix_up(lock_name, url, client)
        _hints.refuse('DistributedLock()', lock_name, refused, _hints.DISTRIBUTED_LOCK)
        if url is not None and client is not None:
            raise InvalidArgumentError(f'lock {lock_name!r}: both url and client are given; give one', lock=lock_name)
        self.lock_name = lock_name
        other = client if url is None else url
        self._server = _servers.of_client(other) if library_of(other) else None
        self._url = None if url is None or self._server else url_text(url)
        self._ttl = ttl
        self._group = group
        self._limit = optional_seconds(blocking_timeout, 'blocking_timeout')
        self._client = client if isinstance(client, Client) else None
        self._thread_local = thread_local
        self._begin()

    def _begin(self) -> None:
        ...

    @property
    def _own(self) -> _PerThread | _Own:
        ...

    def _describe(self) -> Lock:
        ...

    def _current(self) -> Lock:
        ...

    @property
    def lease(self) -> Lease | None:
        ...

    def _held(self, advice: str) -> Lease:
        ...

    @property
    def fence(self) -> int:
        ...

    def owned(self) -> bool:
        ...

    def locked(self) -> bool:
        ...

    def acquire(self, blocking: bool=True, timeout: Duration | None=None, *, blocking_timeout: Duration | None=None) -> bool:
        ...

    def _chosen_limit(self, blocking: bool, timeout: Duration | None, blocking_timeout: Duration | None) -> float | None:
        ...

    def reacquire(self) -> bool:
        ...

    def release(self) -> bool:
        ...

    def __enter__(self) -> Self:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

    def _give_back(self, entered: _Entered) -> None:
        ...

    def _is_taken_anew(self, own: _PerThread | _Own, entered: _Entered) -> bool:
        ...
    if not TYPE_CHECKING:
        __aenter__ = _hints.is_synchronous('DistributedLock', is_listed=True)

        def __getattr__(self, name: str) -> NoReturn:
            ...

    def __getstate__(self) -> dict[str, Any]:
        ...

    def __setstate__(self, state: dict[str, Any]) -> None:
        ...

    def __repr__(self) -> str:
        ...

def _refuse_mix_up(lock_name: object, url: object, client: object) -> None:
    ...

def _server(url: str | None) -> Server:
    ...
