from __future__ import annotations
import functools
import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar, cast
from fencelock._arguments._deferred import refuse_deferred_work
from fencelock._arguments._hints import as_decorator
from fencelock._arguments._options import Duration, deferred_kind, timeout_seconds
from fencelock._arguments._templates import LockName, name_function
from fencelock._scopes._calls import call_scope, check_until_commit, finish_call
from fencelock._scopes._commits import CommitGuard
from fencelock.errors import NotHeldError
from fencelock.lease import Lease
if TYPE_CHECKING:
    from fencelock.aio.lease import Lease as AsyncLease
    from fencelock.aio.lock import Lock as AsyncLock
    from fencelock.lock import Lock
P = ParamSpec('P')
R = TypeVar('R')
DecoratorT = TypeVar('DecoratorT', bound=Callable[..., object])
_MISUSE = 'client.locked(name) is a decorator, and has taken no lock; write it with @ above a function. For a block, use client.lock(name); to see who holds a lock, client.inspect(name).holder'
_ALWAYS_TRUE = 'client.locked(name) is a decorator, which is always true, and has taken no lock; to see who holds a lock, use client.inspect(name).holder. Test an optional decorator by `is not None`'
_sync_lease: ContextVar[Lease] = ContextVar('fencelock.current_lease')
_async_lease: ContextVar[AsyncLease] = ContextVar('fencelock.aio.current_lease')

def current_lease() -> Lease:
    ...

def current_async_lease() -> AsyncLease:
    ...

def _innermost(variable: ContextVar[R], other_call: str) -> R:
    ...

def _missing_parentheses_error(name: object) -> TypeError:
    ...

def _check_parentheses(name: LockName, decorate: DecoratorT) -> DecoratorT:
    ...

def locked(create: Callable[[str], Lock], name: LockName, timeout: Duration | None, until_commit: bool | None=None) -> Callable[[Callable[P, R]], Callable[P, R]]:
    ...

def locked_async(create: Callable[[str], AsyncLock], name: LockName, timeout: Duration | None, until_commit: bool | None=None) -> Callable[[Callable[P, Coroutine[Any, Any, R]]], Callable[P, Coroutine[Any, Any, R]]]:
    ...
