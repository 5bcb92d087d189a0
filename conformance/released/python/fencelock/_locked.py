from __future__ import annotations
import functools
import inspect
import re
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast
from fencelock._arguments._deferred import refuse_deferred_work
from fencelock._arguments._names import StrictNameFormatter
from fencelock._arguments._options import Duration, deferred_kind, timeout_seconds
from fencelock._scopes._commits import CommitGuard, call_scope
from fencelock.errors import InvalidArgumentError, NotHeldError
from fencelock.lease import Lease
if TYPE_CHECKING:
    from fencelock.aio.lease import Lease as AsyncLease
    from fencelock.aio.lock import Lock as AsyncLock
    from fencelock.lock import Lock
P = ParamSpec('P')
R = TypeVar('R')
DecoratorT = TypeVar('DecoratorT', bound=Callable[..., object])
LockName = str | Callable[..., str]
_sync_lease: ContextVar[Lease] = ContextVar('fencelock.current_lease')
_async_lease: ContextVar[AsyncLease] = ContextVar('fencelock.aio.current_lease')

def current_lease() -> Lease:
    ...

def current_async_lease() -> AsyncLease:
    ...

def _innermost(variable: ContextVar[R], other_call: str) -> R:
    ...

def _name_function(name: LockName, function: Callable[..., object]) -> Callable[..., str]:
    ...

def _missing_parentheses_error(name: object) -> TypeError:
    ...

def _check_parentheses(name: LockName, decorate: DecoratorT) -> DecoratorT:
    ...

def locked(create: Callable[[str], Lock], name: LockName, timeout: Duration | None) -> Callable[[Callable[P, R]], Callable[P, R]]:
    ...

def locked_async(create: Callable[[str], AsyncLock], name: LockName, timeout: Duration | None) -> Callable[[Callable[P, Coroutine[Any, Any, R]]], Callable[P, Coroutine[Any, Any, R]]]:
    ...
