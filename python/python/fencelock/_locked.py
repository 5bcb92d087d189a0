"""Implements `Client.locked`: a decorator whose lock is named by the arguments of each call."""

from __future__ import annotations

import functools
import inspect
from collections.abc import Callable, Coroutine
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, cast

from fencelock._api._streams import hold_for_response, hold_for_result
from fencelock._arguments._deferred import is_flask_stream, refuse_class, refuse_deferred_work
from fencelock._arguments._hints import as_decorator
from fencelock._arguments._options import Duration, deferred_kind, timeout_seconds
from fencelock._arguments._templates import LockName, name_function
from fencelock._scopes._commits import CommitGuard
from fencelock.errors import NotHeldError
from fencelock.lease import Lease

if TYPE_CHECKING:
    from fencelock.aio.lease import Lease as AsyncLease
    from fencelock.aio.lock import Lock as AsyncLock
    from fencelock.lock import Lock


_MISUSE = (
    "client.locked(name) is a decorator, and has taken no lock; write it with @ above a function. "
    "For a block, use client.lock(name); to see who holds a lock, client.inspect(name).holder"
)
_LOCK_INSIDE = "acquire the lock inside it, or decorate the function that loops over it"

_sync_lease: ContextVar[Lease] = ContextVar("fencelock.current_lease")
_async_lease: ContextVar[AsyncLease] = ContextVar("fencelock.aio.current_lease")


def current_lease() -> Lease:
    """Returns the lease of the innermost function that `Client.locked` has decorated.

    Raises:
        NotHeldError: The caller is in no such function.
    """
    return _innermost(_sync_lease, "fencelock.aio.current_lease() in an `async def`")


def current_async_lease() -> AsyncLease:
    """Returns the lease of the innermost coroutine function that `Client.locked` has decorated.

    Raises:
        NotHeldError: The caller is in no such function.
    """
    return _innermost(_async_lease, "fencelock.current_lease() in a plain function")


def _innermost[R](variable: ContextVar[R], other_call: str) -> R:
    try:
        return variable.get()
    except LookupError:
        raise NotHeldError(
            f"{variable.name}() has found no lease; call it in a function that client.locked has "
            f"decorated, or call {other_call}"
        ) from None


def _missing_parentheses_error(name: object) -> TypeError:
    return TypeError(
        f"client.locked has got {getattr(name, '__qualname__', type(name).__name__)} as the lock's "
        'name; write @client.locked("invoice-{id}"), with a name or a function that returns one'
    )


def _check_parentheses[DecoratorT: Callable[..., object]](
    name: LockName, decorate: DecoratorT
) -> DecoratorT:
    """Reports `@client.locked` without parentheses, which passes the decorated function as `name`.

    If that could be a function that returns a name, only the first call shows the mistake.
    """
    if not callable(name):
        return decorate
    if deferred_kind(name) is not None:
        raise _missing_parentheses_error(name)

    def checked(*args: object, **kwargs: object) -> object:
        given = (*args, *kwargs.values())
        if len(given) != 1 or not callable(given[0]) or kwargs.keys() - {"function"}:
            raise _missing_parentheses_error(name)
        return decorate(*given)

    return cast("DecoratorT", checked)


def locked[**P, R](
    create: Callable[[str], Lock],
    name: LockName,
    timeout: Duration | None,
) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Returns the decorator for plain functions. `create` makes the lock with a name."""
    limit = timeout_seconds(timeout)
    # Validate the options now, so that only the name can be invalid during a call.
    create("name")

    def decorate(function: Callable[P, R]) -> Callable[P, R]:
        refuse_class(function)
        if (kind := deferred_kind(function)) is not None:
            raise TypeError(
                f"{function!r} is {kind}: the lock would be released before its body runs; "
                + ("use a client of fencelock.aio" if "coroutine" in kind else _LOCK_INSIDE)
            )
        name_of = name_function(name, function)

        @functools.wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> R:
            lock = create(name_of(*args, **kwargs))
            lock._enter_timeout = limit
            with lock as lease, CommitGuard(lease):
                token = _sync_lease.set(lease)
                try:
                    result = function(*args, **kwargs)
                finally:
                    _sync_lease.reset(token)
                if result is not None:
                    result = hold_for_result(function, result, lease, _sync_lease)
            refuse_deferred_work(function, result, strict=not is_flask_stream(result))
            return result

        return call

    return as_decorator(_check_parentheses(name, decorate), _MISUSE)


def locked_async[**P, R](
    create: Callable[[str], AsyncLock],
    name: LockName,
    timeout: Duration | None,
) -> Callable[[Callable[P, Coroutine[Any, Any, R]]], Callable[P, Coroutine[Any, Any, R]]]:
    """Returns the decorator for coroutine functions. `create` makes the lock with a name."""
    limit = timeout_seconds(timeout)
    create("name")

    def decorate(
        function: Callable[P, Coroutine[Any, Any, R]],
    ) -> Callable[P, Coroutine[Any, Any, R]]:
        refuse_class(function)
        kinds = (deferred_kind(function), deferred_kind(inspect.unwrap(function)))
        if "a coroutine function" not in kinds:
            raise TypeError(f"{function!r} is not a coroutine function; decorate an `async def`")
        name_of = name_function(name, function)

        @functools.wraps(function)
        async def call(*args: P.args, **kwargs: P.kwargs) -> R:
            async with create(name_of(*args, **kwargs)).acquire(limit) as lease:
                token = _async_lease.set(lease)
                try:
                    with CommitGuard(lease):
                        result = await function(*args, **kwargs)
                finally:
                    _async_lease.reset(token)
                if result is not None:
                    hold_for_response(result, lease, _async_lease)
            refuse_deferred_work(function, result)
            return result

        return call

    return as_decorator(_check_parentheses(name, decorate), _MISUSE)
