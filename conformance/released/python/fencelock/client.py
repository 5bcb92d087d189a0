from __future__ import annotations
import builtins
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from types import TracebackType
from typing import TYPE_CHECKING, Any, Never, overload
from fencelock import _native
from fencelock._api import _servers
from fencelock._api._base import ClientBase
from fencelock._arguments import _hints
from fencelock._arguments._options import DEFAULT_GROUP, DEFAULT_TTL, Duration, Pem, check_bool, check_count, check_name, check_str, lock_options, tls_parts, to_seconds
from fencelock._arguments._templates import LockName
from fencelock._every import NO_JOB, Decorator, decorator, periodic_lock, run_if_due
from fencelock._locked import P, R, locked
from fencelock._pickles import keep_setstate
from fencelock._process import _greenlets
from fencelock._process._clients import live_clients
from fencelock._process._credentials import CredentialsFunction
from fencelock._redis._clients import RedisClient
from fencelock._scopes._tracking import enclosing_leases, is_in_event_loop, is_in_signal_handler
from fencelock.errors import FencelockError
from fencelock.lease import Lease
from fencelock.lock import Lock
from fencelock.recipes import Election, Job, Locks, once_lock, run_once

@keep_setstate
@dataclass(frozen=True, slots=True)
class Holder:
    id: str
    foreign: bool
    fence: int | None
    ttl: float | None
    remaining: float | None
    label: str
    slot: int = 0

    def __setstate__(self, state: list[Any]) -> None:
        ...
    _setstate = __setstate__

@keep_setstate
@dataclass(frozen=True, slots=True, init=False)
class Inspection:
    name: str
    holders: tuple[Holder, ...]
    waiters: int
    holder: Holder | None = field(init=False, repr=False, compare=False)

    def __init__(self, name: str, holders: Iterable[Holder] | Holder | None=(), waiters: int=0, *, holder: Holder | None=None) -> None:
        """Creates an inspection from all holders or from a single one, such as for a test."""
        if isinstance(holders, Holder):
            holders = (holders,)
        known = tuple(holders or ()) or (() if holder is None else (holder,))
        parts = {'name': name, 'holders': known, 'waiters': waiters}
        for part, value in (parts | {'holder': known[0] if known else None}).items():
            object.__setattr__(self, part, value)

    def __setstate__(self, state: list[Any]) -> None:
        ...
    _setstate = __setstate__

def to_inspection(name: str, parts: _native._InspectionParts) -> Inspection:
    ...

def connect(url: str | RedisClient | None=None, *, prefix: str | None=None, connect_timeout: Duration | None=None, response_timeout: Duration | None=None, tls_ca: Pem | None=None, tls_cert: Pem | None=None, tls_key: Pem | None=None, tls_server_name: str | None=None, tls_min_version: str | None=None, danger_accept_invalid_certs: bool | None=None, credentials: CredentialsFunction | None=None, lazy: bool=False) -> Client:
    ...

class Client(ClientBase):
    __slots__ = ()
    _display_name = 'fencelock.Client'

    def lock(self, name: str, *, ttl: Duration=DEFAULT_TTL, renew: bool=True, max_hold: Duration | None=None, label: str='', group: str=DEFAULT_GROUP, min_replicas: int=0, shared: bool=False, slots: int | None=None, linger: Duration | None=None, confirm_release: bool=True, outlast_outage: bool=False, on_lost: Callable[[Lease], object] | None=None, **refused: Never) -> Lock:
        ...

    def locked(self, name: LockName, *, timeout: Duration | None=None, until_commit: bool | None=None, **options: Any) -> Callable[[Callable[P, R]], Callable[P, R]]:
        ...

    def adopt(self, text: str, **options: Any) -> Lease:
        ...

    def lock_all(self, locks: Iterable[Lock]) -> Locks:
        ...

    def election(self, name: str, *, label: str='', group: str=DEFAULT_GROUP, ttl: Duration=DEFAULT_TTL, outlast_outage: bool=False, on_lost: Callable[[Lease], object] | None=None) -> Election:
        ...

    def once(self, name: str, tick: str, job: Job, *, timeout: Duration | None=None, label: str='', group: str=DEFAULT_GROUP, ttl: Duration=DEFAULT_TTL, keep: Duration | None=None) -> bool:
        ...

    @overload
    def every(self, name: str, period: Duration, job: Job, *, label: str=..., group: str=..., ttl: Duration=..., max_hold: Duration | None=...) -> bool:
        ...

    @overload
    def every(self, name: LockName, period: Duration, *, label: str=..., group: str=..., ttl: Duration=..., max_hold: Duration | None=...) -> Decorator:
        ...

    def every(self, name: LockName, period: Duration, job: Job=NO_JOB, *, label: str='', group: str=DEFAULT_GROUP, ttl: Duration=DEFAULT_TTL, max_hold: Duration | None=None) -> bool | Decorator:
        ...

    def inspect(self, name: str) -> Inspection:
        ...

    def list(self, pattern: str='*', *, limit: int=1000) -> builtins.list[Inspection]:
        ...

    def force_release(self, name: str) -> bool:
        ...

    def close(self, grace: Duration=0) -> None:
        ...
    if not TYPE_CHECKING:
        __aenter__ = _hints.sync_only('fencelock.Client')

    def __enter__(self) -> Client:
        ...

    def __exit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...

def _would_stall_thread() -> bool:
    ...

def _close(client: ClientBase, grace: float) -> None:
    ...

def wait_for_grace_periods() -> None:
    ...

def close_all() -> None:
    ...

def inspection(name: str, parts: _native._InspectionParts) -> Inspection:
    ...

def finish_all() -> None:
    ...
