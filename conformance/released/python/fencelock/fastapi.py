from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, suppress
from string import Formatter
from typing import Annotated, Any, Literal, NoReturn
from fastapi import Depends, HTTPException, params
from fastapi.exceptions import RequestValidationError
from fastapi.requests import HTTPConnection
from fencelock import aio
from fencelock._api import _servers
from fencelock._arguments._deferred import has_kind
from fencelock._arguments._names import NameFormatter
from fencelock._arguments._options import Duration, timeout_seconds
from fencelock._redis._clients import NO_TLS
from fencelock._scopes._commits import CommitGuard, check_not_lost
from fencelock.aio import Lease
from fencelock.errors import AcquireTimeoutError, ClosedError, InvalidArgumentError, LockLostError, UnavailableError, UnsupportedError, WouldDeadlockError
__all__ = ['Lease', 'locked']

def locked(name: str | Callable[..., object], *, timeout: Duration | None=0.5, status_code: int=409, scope: Literal['request', 'function']='request', client: aio.Client | None=None, **options: Any) -> Any:
    ...

class _LockDependency(params.Depends):

    def __call__(self, *_arguments: object) -> NoReturn:
        ...
    __signature__ = property(__call__)

def _check_before_dependencies_end(connection: HTTPConnection, guard: CommitGuard) -> None:
    ...

def _scopes_of_yields(handler: Any) -> set[str]:
    ...

def _in_call_order(dependant: Any) -> Iterator[Any]:
    ...

def _route_dependant(connection: HTTPConnection) -> Any:
    ...

def _shared_client(url: str | None) -> aio.Client:
    ...

def _create_lock(client: aio.Client, name: str, options: dict[str, Any]) -> aio.Lock:
    ...

async def _acquire(lock: aio.Lock, limit: float | None, status_code: int) -> Lease:
    ...

def _taken_error(status_code: int) -> HTTPException:
    ...

def _unavailable_error() -> HTTPException:
    ...

async def _release(lease: Lease) -> None:
    ...

def _handler_yields(connection: HTTPConnection) -> bool:
    ...

def _yields(function: Callable[..., object]) -> bool:
    ...

def _outermost_stack(connection: HTTPConnection) -> AsyncExitStack:
    ...

def _name_dependency(template: str) -> Callable[..., object]:
    ...

def _path_value(connection: HTTPConnection, name: str) -> object:
    ...
