"""Implements `Client.locked`: a decorator whose lock is named by the arguments of each call."""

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

P = ParamSpec("P")
R = TypeVar("R")
DecoratorT = TypeVar("DecoratorT", bound=Callable[..., object])

LockName = str | Callable[..., str]
"""A template such as `"invoice-{id}"`, or a function that takes the call's arguments."""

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


def _innermost(variable: ContextVar[R], other_call: str) -> R:
    try:
        return variable.get()
    except LookupError:
        raise NotHeldError(
            f"{variable.name}() has found no lease; call it in a function that client.locked has "
            f"decorated, or call {other_call}"
        ) from None


def _name_function(name: LockName, function: Callable[..., object]) -> Callable[..., str]:
    """Returns a function that takes the arguments of `function`, and returns the lock's name."""
    if callable(name):
        return name
    if not isinstance(name, str):
        raise InvalidArgumentError('give a name such as "invoice-{id}", or a function')
    if isinstance(function, functools.partial):
        # Django's `method_decorator` passes a bound method whose `__wrapped__` still has `self`.
        function = functools.partial(function.func, *function.args, **function.keywords)
    signature, formatter = inspect.signature(function), StrictNameFormatter()
    parameters = signature.parameters
    takes_keywords = any(one.kind is one.VAR_KEYWORD for one in parameters.values())
    try:
        fields = [field for _, field, _, _ in formatter.parse(name) if field is not None]
    except ValueError as error:
        raise InvalidArgumentError(f"lock {name!r}: {error}; write a brace as two") from None
    for field in fields:
        first = re.split(r"[.\[]", field)[0]
        if first not in parameters and not (takes_keywords and first.isidentifier()):
            raise InvalidArgumentError(
                f"lock {name!r}: {{{field}}} is no parameter of the function; write one of "
                f"{list(parameters)}, or a brace as two"
            )

    def fill(*args: object, **kwargs: object) -> str:
        bound = signature.bind(*args, **kwargs)
        bound.apply_defaults()
        try:
            return formatter.vformat(name, (), kwargs | bound.arguments)
        except (AttributeError, LookupError, TypeError, ValueError) as error:
            message = f"lock {name!r}: the arguments give no name: {error}"
            raise InvalidArgumentError(message) from error

    return fill


def _missing_parentheses_error(name: object) -> TypeError:
    return TypeError(
        f"client.locked has got {getattr(name, '__qualname__', type(name).__name__)} as the lock's "
        'name; write @client.locked("invoice-{id}"), with a name or a function that returns one'
    )


def _check_parentheses(name: LockName, decorate: DecoratorT) -> DecoratorT:
    """Reports `@client.locked` without parentheses, which passes the decorated function as `name`.

    If that could be a function that returns a name, only the first call shows the mistake.
    """
    if not callable(name):
        return decorate
    returns = ""
    with suppress(NameError):  # From Python 3.14 on, this evaluates the annotations.
        returns = getattr(name, "__annotations__", {}).get("return", "")
    if deferred_kind(name) is not None or returns is None or returns == "None":
        raise _missing_parentheses_error(name)

    def checked(*args: object, **kwargs: object) -> object:
        given = (*args, *kwargs.values())
        if len(given) != 1 or not callable(given[0]) or kwargs.keys() - {"function"}:
            raise _missing_parentheses_error(name)
        return decorate(*given)

    return cast("DecoratorT", checked)


def locked(
    create: Callable[[str], Lock], name: LockName, timeout: Duration | None
) -> Callable[[Callable[P, R]], Callable[P, R]]:
    """Returns the decorator for plain functions. `create` makes the lock with a name."""
    limit = timeout_seconds(timeout)
    # Validate the options now, so that only the name can be invalid during a call.
    create("name")

    def decorate(function: Callable[P, R]) -> Callable[P, R]:
        if (kind := deferred_kind(function)) is not None:
            raise TypeError(
                f"{function!r} is {kind}: the lock would be released before its body runs; for an "
                "`async def`, use a client of fencelock.aio"
            )
        name_of = _name_function(name, function)

        @functools.wraps(function)
        def call(*args: P.args, **kwargs: P.kwargs) -> R:
            lock = create(name_of(*args, **kwargs))
            lock._enter_timeout = limit
            with call_scope(lock) as lease, CommitGuard(lease):
                token = _sync_lease.set(lease)
                try:
                    result = function(*args, **kwargs)
                finally:
                    _sync_lease.reset(token)
            refuse_deferred_work(function, result, strict=True)
            return result

        return call

    return _check_parentheses(name, decorate)


def locked_async(
    create: Callable[[str], AsyncLock], name: LockName, timeout: Duration | None
) -> Callable[[Callable[P, Coroutine[Any, Any, R]]], Callable[P, Coroutine[Any, Any, R]]]:
    """Returns the decorator for coroutine functions. `create` makes the lock with a name."""
    limit = timeout_seconds(timeout)
    create("name")

    def decorate(
        function: Callable[P, Coroutine[Any, Any, R]],
    ) -> Callable[P, Coroutine[Any, Any, R]]:
        kinds = (deferred_kind(function), deferred_kind(inspect.unwrap(function)))
        if "a coroutine function" not in kinds:
            raise TypeError(f"{function!r} is not a coroutine function; decorate an `async def`")
        name_of = _name_function(name, function)

        @functools.wraps(function)
        async def call(*args: P.args, **kwargs: P.kwargs) -> R:
            async with create(name_of(*args, **kwargs)).acquire(limit) as lease:
                token = _async_lease.set(lease)
                try:
                    with CommitGuard(lease):
                        result = await function(*args, **kwargs)
                finally:
                    _async_lease.reset(token)
            refuse_deferred_work(function, result)
            return result

        return call

    return _check_parentheses(name, decorate)
