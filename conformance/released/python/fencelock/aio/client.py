from __future__ import annotations
import builtins
from collections.abc import Callable, Coroutine, Generator, Iterable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Never, overload
from fencelock import _native
from fencelock._api import _servers
from fencelock._api._base import ClientBase
from fencelock._arguments import _hints
from fencelock._arguments._options import DEFAULT_GROUP, DEFAULT_TTL, Duration, Pem, check_bool, check_count, check_name, check_str, lock_options, tls_parts, to_seconds
from fencelock._arguments._templates import LockName
from fencelock._every import NO_JOB, AsyncDecorator, async_decorator, passes_as_async, periodic_lock
from fencelock._locked import P, R, locked_async
from fencelock._process._credentials import CredentialsFunction, RunCoroutine
from fencelock._redis._clients import RedisClient
from fencelock.aio._credentials import LoopRunner
from fencelock.aio._entering import Entering
from fencelock.aio._port import run_operation, run_uncancellable
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock, OnLoss, check_on_loss
from fencelock.aio.recipes import Election, Job, Locks, run_if_due, run_once
from fencelock.client import Inspection, to_inspection
from fencelock.recipes import once_lock

@overload
def connect(url: str | RedisClient | None=..., *, prefix: str | None=..., connect_timeout: Duration | None=..., response_timeout: Duration | None=..., tls_ca: Pem | None=..., tls_cert: Pem | None=..., tls_key: Pem | None=..., tls_server_name: str | None=..., tls_min_version: str | None=..., danger_accept_invalid_certs: bool | None=..., credentials: CredentialsFunction | None=..., lazy: Literal[False]=...) -> Entering[Client]:
    ...

@overload
def connect(url: str | RedisClient | None=..., *, prefix: str | None=..., connect_timeout: Duration | None=..., response_timeout: Duration | None=..., tls_ca: Pem | None=..., tls_cert: Pem | None=..., tls_key: Pem | None=..., tls_server_name: str | None=..., tls_min_version: str | None=..., danger_accept_invalid_certs: bool | None=..., credentials: CredentialsFunction | None=..., lazy: Literal[True]) -> Client:
    ...

def connect(url: str | RedisClient | None=None, *, prefix: str | None=None, connect_timeout: Duration | None=None, response_timeout: Duration | None=None, tls_ca: Pem | None=None, tls_cert: Pem | None=None, tls_key: Pem | None=None, tls_server_name: str | None=None, tls_min_version: str | None=None, danger_accept_invalid_certs: bool | None=None, credentials: CredentialsFunction | None=None, lazy: bool=False) -> Entering[Client] | Client:
    ...

async def _connect(client: Client) -> Client:
    ...
_connect.__qualname__ = 'fencelock.aio.connect'

class Client(ClientBase):
    __slots__ = ()
    _display_name = 'fencelock.aio.Client'
    _is_async = True

    @staticmethod
    def _coroutine_runner() -> RunCoroutine:
        ...

    def lock(self, name: str, *, ttl: Duration=DEFAULT_TTL, renew: bool=True, max_hold: Duration | None=None, label: str='', group: str=DEFAULT_GROUP, min_replicas: int=0, shared: bool=False, slots: int | None=None, linger: Duration | None=None, confirm_release: bool=True, outlast_outage: bool=False, on_lost: Callable[[Lease], object] | None=None, on_loss: OnLoss='cancel', **refused: Never) -> Lock:
        ...

    def locked(self, name: LockName, *, timeout: Duration | None=None, until_commit: bool | None=None, **options: Any) -> Callable[[Callable[P, Coroutine[Any, Any, R]]], Callable[P, Coroutine[Any, Any, R]]]:
        ...

    def adopt(self, text: str, **options: Any) -> Entering[Lease]:
        ...

    def lock_all(self, locks: Iterable[Lock]) -> Locks:
        ...

    def election(self, name: str, *, label: str='', group: str=DEFAULT_GROUP, ttl: Duration=DEFAULT_TTL, outlast_outage: bool=False, on_lost: Callable[[Lease], object] | None=None) -> Election:
        ...

    async def once(self, name: str, tick: str, job: Job, *, timeout: Duration | None=None, label: str='', group: str=DEFAULT_GROUP, ttl: Duration=DEFAULT_TTL, keep: Duration | None=None) -> bool:
        ...

    @overload
    def every(self, name: str, period: Duration, job: Job, *, label: str=..., group: str=..., ttl: Duration=..., max_hold: Duration | None=...) -> Coroutine[Any, Any, bool]:
        ...

    @overload
    def every(self, name: LockName, period: Duration, *, label: str=..., group: str=..., ttl: Duration=..., max_hold: Duration | None=...) -> AsyncDecorator:
        ...

    @passes_as_async
    def every(self, name: LockName, period: Duration, job: Job=NO_JOB, *, label: str='', group: str=DEFAULT_GROUP, ttl: Duration=DEFAULT_TTL, max_hold: Duration | None=None) -> Coroutine[Any, Any, bool] | AsyncDecorator:
        ...

    async def inspect(self, name: str) -> Inspection:
        ...

    async def list(self, pattern: str='*', *, limit: int=1000) -> builtins.list[Inspection]:
        ...

    async def force_release(self, name: str) -> bool:
        ...

    async def close(self, grace: Duration=0) -> None:
        ...

    async def aclose(self) -> None:
        ...
    if not TYPE_CHECKING:
        __enter__ = _hints.async_only('fencelock.aio.Client')

    def __await__(self) -> Generator[Any, Any, Client]:
        ...

    async def __aenter__(self) -> Client:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...
