from __future__ import annotations
import os
import sys
import threading
from functools import partial
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Never, NoReturn, Self
from weakref import WeakKeyDictionary, ref
from fencelock import _native
from fencelock._api import _servers
from fencelock._arguments import _hints
from fencelock._arguments._options import DEFAULT_GROUP, Duration, check_url, optional_seconds, to_seconds
from fencelock._process import _events, _greenlets
from fencelock._process._leases import LockKey
from fencelock._process._no_gil import NO_GIL
from fencelock._redis._clients import RedisClient, Server, library_of
from fencelock._scopes._entries import Entries, FrameInfo
from fencelock._scopes._tracking import CallerId, current_caller, deadlock_error, enclosing_leases
from fencelock.client import Client
from fencelock.errors import InvalidArgumentError, LockLostError, NotHeldError
from fencelock.lease import Lease, exit_scope
from fencelock.lock import Lock
DEFAULT_URL = 'redis://localhost:6379/0'
DEFAULT_TTL: Final = 4
_PROCESS_STATE: Final = ('_active_client', '_entries', '_has_tried', '_lease_cells', '_lock', '_url_at_creation')
_warned_of_default_url: list[bool] = []

class _LeaseCell:
    lease: Lease | None = None
    caller_id: CallerId | None = None

class _ThreadCell(threading.local):
    lease: Lease | None = None
    caller_id: CallerId | None = None

class _LeaseCells:
    __slots__ = ('_greenlet_cells', '_thread_cell', '_thread_local')

    def __init__(self, thread_local: bool) -> None:
        self._thread_local = thread_local
        self._thread_cell: _ThreadCell | _LeaseCell = _ThreadCell() if thread_local else _LeaseCell()
        self._greenlet_cells: WeakKeyDictionary[object, _LeaseCell] = WeakKeyDictionary()

    def for_caller(self) -> _ThreadCell | _LeaseCell:
        ...
_acquired: dict[LockKey, tuple[ref[Lease], ref[DistributedLock], _LeaseCells]] = {}
_released_by_new_object: set[LockKey] = set()
_MAX_REMEMBERED_LOCKS: Final = 1024

def _warn_if_held(key: LockKey, discarded: ref[DistributedLock]) -> None:
    ...

def _release(lease: Lease) -> None:
    ...

class _BlockLease:
    __slots__ = ('caller_id', 'lease')

    def __init__(self) -> None:
        self.lease: Lease | None = None
        self.caller_id: CallerId | None = None

    def is_held(self) -> bool:
        ...

class DistributedLock:
    _group: str = DEFAULT_GROUP
    _label: str = ''
    _server: Server | None = None

    def __init__(self, lock_name: str, url: str | RedisClient | None=None, *, ttl: Duration=DEFAULT_TTL, blocking_timeout: Duration | None=8, client: Client | RedisClient | None=None, thread_local: bool=True, group: str=DEFAULT_GROUP, label: str='', **refused: Never) -> None:
        """Creates the lock object, without contacting the server."""
        _reject_misplaced_arguments(lock_name, url, client)
        _hints.reject_keywords('DistributedLock()', lock_name, refused, _hints.DISTRIBUTED_LOCK)
        if url is not None and client is not None:
            raise InvalidArgumentError(f'lock {lock_name!r}: both url and client are given; give one', lock=lock_name)
        self.lock_name = lock_name
        other = client if url is None else url
        self._server = _servers.server_of(other) if library_of(other) else None
        self._url = None if url is None or self._server else check_url(url)
        self._ttl = ttl
        self._group = group
        self._label = label
        self._limit = optional_seconds(blocking_timeout, 'blocking_timeout')
        self._client = client if isinstance(client, Client) else None
        self._thread_local = thread_local
        self._init_process_state()

    def _init_process_state(self) -> None:
        ...

    @property
    def _lease_cell(self) -> _ThreadCell | _LeaseCell:
        ...

    def _current_client(self) -> Client:
        ...

    def _create_lock(self, client: Client) -> Lock:
        ...

    def _current_lock(self) -> Lock:
        ...

    @property
    def lease(self) -> Lease | None:
        ...

    def _require_lease(self, advice: str) -> Lease:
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

    def _resolve_timeout(self, blocking: bool, timeout: Duration | None, blocking_timeout: Duration | None) -> float | None:
        ...

    def reacquire(self) -> bool:
        ...

    def release(self) -> bool:
        ...

    def _find_orphaned_cell(self) -> _ThreadCell | _LeaseCell | None:
        ...

    def __enter__(self) -> Self:
        ...

    @_native.Leaving
    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

    def _release_block(self, block: _BlockLease) -> None:
        ...

    def _was_reacquired(self, cell: _ThreadCell | _LeaseCell, block: _BlockLease) -> bool:
        ...
    if not TYPE_CHECKING:
        __aenter__ = _hints.sync_only('DistributedLock', is_listed=True)

        def __getattr__(self, name: str) -> NoReturn:
            ...

    def __getstate__(self) -> dict[str, Any]:
        ...

    def __setstate__(self, state: dict[str, Any]) -> None:
        ...

    def __repr__(self) -> str:
        ...

def _reject_misplaced_arguments(lock_name: object, url: object, client: object) -> None:
    ...

def _default_url() -> str:
    ...
