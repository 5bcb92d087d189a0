"""A dependency for FastAPI 0.122 or later: a request holds a lock.

Write `lease: Annotated[Lease, locked("invoice-{number}")]` as a parameter of a handler, with or
without `async`. The request waits for the lock in the event loop, and keeps no thread busy.
"""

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
from fencelock.errors import (
    AcquireTimeoutError,
    ClosedError,
    InvalidArgumentError,
    LockLostError,
    UnavailableError,
    UnsupportedError,
    WouldDeadlockError,
)

__all__ = ["Lease", "locked"]


def locked(
    name: str | Callable[..., object],
    *,
    timeout: Duration | None = 0.5,
    status_code: int = 409,
    scope: Literal["request", "function"] = "request",
    client: aio.Client | None = None,
    **options: Any,  # noqa: ANN401 -- those of `Client.lock`
) -> Any:  # noqa: ANN401 -- as `Depends`
    """Returns a `Depends` that holds a lock, and gives the handler its lease.

    The response has `status_code` if the lock stays taken. It is 503 with `Retry-After` if the
    server can't be reached, or if the handler's `lease.check()` fails. A lost lease does not cancel
    the handler. But after a known loss, Django and SQLAlchemy don't commit, and dependencies with
    `yield` get an error, so that they roll back. Either error makes the response a 503, unless it
    has been sent. Dependencies get no error if one of these ORMs has committed before the loss.
    Without such an error, FastAPI sends the response that the handler returns, even after a loss.

    Args:
        name: The lock's name with path parameters, such as `"invoice-{number}"`. They have the
            types that the handler declares, so `/17` and `/017` get one lock. The name may also be
            a dependency that returns it.
        timeout: The longest wait in seconds; 0 makes one attempt, None sets no limit. Default 0.5.
        status_code: The HTTP status if the lock is taken. Default 409.
        scope: With `"request"`, the lock is released last: after the response, the background
            tasks, and the end of all other dependencies, which may commit. With `"function"`, it is
            released before the response, so the handler must commit. A handler with `yield` runs
            during the response, so it always gets `"request"`. Default `"request"`.
        client: The client to use. Default: the process's client for `FENCELOCK_URL`.
        options: Options of `Client.lock`, such as `ttl` and `shared`.

    Raises:
        InvalidArgumentError: An argument can't be used.
    """
    limit = timeout_seconds(timeout)
    if scope not in ("request", "function"):
        raise InvalidArgumentError(f'scope is {scope!r}; give "request" or "function"')
    if client is not None and not isinstance(client, aio.Client):
        raise InvalidArgumentError("give as client what fencelock.aio.connect(lazy=True) returns")
    if "on_loss" in options:
        raise InvalidArgumentError("a loss can't cancel a handler; leave on_loss out")
    # Validate the options now, so that only the name can be invalid during a request.
    (client or _shared_client("memory:")).lock("name", **options)
    # Build this here, so that a bad name fails now. The annotation below is evaluated lazily.
    get_name = name if callable(name) else _name_dependency(name)

    async def hold(
        connection: HTTPConnection,
        lock_name: Annotated[str, Depends(get_name)],
    ) -> AsyncIterator[Lease]:
        lock = _create_lock(client or _shared_client(None), lock_name, options)
        async with AsyncExitStack() as local_stack:
            is_local = scope == "function" and not _handler_yields(connection)
            stack = local_stack if is_local else _outermost_stack(connection)
            lease = await _acquire(lock, limit, status_code)
            stack.push_async_callback(_release, lease)
            _check_before_dependencies_end(connection, stack.enter_context(CommitGuard(lease)))
            try:
                await lease.__aenter__()
                yield lease
            except LockLostError as error:
                if lease.is_held():
                    raise
                raise _unavailable_error() from error

    return _LockDependency(hold, scope=scope)


class _LockDependency(params.Depends):
    """Explains its use if it is taken for a decorator, or for a function to give to `Depends`."""

    def __call__(self, *_arguments: object) -> NoReturn:
        raise TypeError(
            "locked(name) of fencelock.fastapi is already a Depends, and no decorator; write "
            "`lease: Annotated[Lease, locked(name)]` or `dependencies=[locked(name)]`"
        )

    # FastAPI reads the signature of a dependency when the route is defined.
    __signature__ = property(__call__)


def _check_before_dependencies_end(connection: HTTPConnection, guard: CommitGuard) -> None:
    """Arranges that dependencies with `yield` get an error after a loss, as they may commit.

    The first check precedes the response, which can then report the loss. The second one follows
    the streaming and the background tasks.
    """
    scopes = _scopes_of_yields(_route_dependant(connection))

    def check(failure: object, *_details: object) -> None:
        if not failure and not guard.has_committed:
            check_not_lost(guard.lease)

    def check_before_response(failure: object, *_details: object) -> None:
        try:
            check(failure)
        except LockLostError as error:
            if connection.scope["type"] != "http":
                raise
            raise _unavailable_error() from error
        if "request" in scopes:
            connection.scope["fastapi_inner_astack"].push(check)

    if scopes:
        connection.scope["fastapi_function_astack"].push(check_before_response)


def _scopes_of_yields(handler: Any) -> set[str]:  # noqa: ANN401
    """Returns the scopes of the program's dependencies with `yield` that outlast our checks."""
    scopes: set[str] = set()
    is_after_lock = False
    for dependant in _in_call_order(handler):
        scope = dependant.scope or "request"
        if getattr(dependant.call, "__module__", None) == __name__:
            is_after_lock = is_after_lock or _yields(dependant.call)
        elif _yields(dependant.call) and (
            scope == "request" or (scope == "function" and not is_after_lock)
        ):
            scopes.add(scope)
    return scopes


def _in_call_order(dependant: Any) -> Iterator[Any]:  # noqa: ANN401
    for dependency in dependant.dependencies:
        yield from _in_call_order(dependency)
        yield dependency


def _route_dependant(connection: HTTPConnection) -> Any:  # noqa: ANN401
    """Returns the handler with its dependencies. Newer routes don't list those of their routers."""
    effective = connection.scope.get("fastapi", {}).get("effective_route_context")
    return getattr(effective, "dependant", None) or connection.scope["route"].dependant


def _shared_client(url: str | None) -> aio.Client:
    return _servers.shared_client(aio.Client, _servers.resolve(url, NO_TLS))


def _create_lock(client: aio.Client, name: str, options: dict[str, Any]) -> aio.Lock:
    try:
        return client.lock(name, on_loss="event", **options)
    except InvalidArgumentError as error:
        if not isinstance(name, str):
            raise
        raise HTTPException(422, "the request names no valid lock") from error


async def _acquire(lock: aio.Lock, limit: float | None, status_code: int) -> Lease:
    try:
        lease = await (lock.try_acquire() if limit == 0 else lock.acquire(limit))
    except WouldDeadlockError:
        # Two dependencies of one request name the same lock, which is a bug in the program.
        raise
    except AcquireTimeoutError as error:
        raise _taken_error(status_code) from error
    except (UnavailableError, ClosedError) as error:
        raise _unavailable_error() from error
    if lease is None:
        raise _taken_error(status_code)
    return lease


def _taken_error(status_code: int) -> HTTPException:
    # The timeout's own message names the holder's host, which an HTTP client must not see.
    return HTTPException(status_code, "another request holds the lock")


def _unavailable_error() -> HTTPException:
    return HTTPException(503, "the lock is not available; try again", {"Retry-After": "5"})


async def _release(lease: Lease) -> None:
    # Ignore a lost lease: the handler's work is already committed, and the loss is already logged.
    with suppress(LockLostError):
        await lease.__aexit__(None, None, None)


def _handler_yields(connection: HTTPConnection) -> bool:
    """Whether the handler is a generator, whose body FastAPI runs after the scope "function"."""
    return _yields(connection.scope["route"].dependant.call)


def _yields(function: Callable[..., object]) -> bool:
    return has_kind(function, "a generator function", "an async generator function")


def _outermost_stack(connection: HTTPConnection) -> AsyncExitStack:
    """Returns the stack that FastAPI closes after all dependencies, whatever their order."""
    stack: AsyncExitStack | None = connection.scope.get("fastapi_middleware_astack")
    if stack is None:
        raise UnsupportedError(
            "this version of FastAPI can't release a lock after all other dependencies; write "
            'scope="function", and commit in the handler'
        )
    return stack


def _name_dependency(template: str) -> Callable[..., object]:
    """Returns the dependency that fills path parameters into a name."""
    if not isinstance(template, str) or not template:
        raise InvalidArgumentError('give a name such as "invoice-{number}", or a dependency')
    fields = {field for _, field, _, _ in Formatter().parse(template) if field is not None}
    if not all(field.isidentifier() for field in fields):
        raise InvalidArgumentError(f"lock {template!r}: write a path parameter in each {{}}")

    async def name(connection: HTTPConnection) -> str:
        if missing := fields - connection.path_params.keys():
            raise InvalidArgumentError(
                f"lock {template!r}: the route has no path parameter {min(missing)!r}; write one "
                f"of {list(connection.path_params)}, or give a dependency that returns the name"
            )
        values = {field: _path_value(connection, field) for field in fields}
        try:
            return NameFormatter().vformat(template, (), values)
        except ValueError as error:
            message = f"lock {template!r}: the path parameters give no name: {error}"
            raise InvalidArgumentError(message) from error

    return name


def _path_value(connection: HTTPConnection, name: str) -> object:
    """Returns a path parameter as the handler or one of its dependencies gets it."""
    given = connection.path_params[name]
    dependants = [_route_dependant(connection)]
    for dependant in dependants:
        for field in dependant.path_params:
            if field.alias == name:
                value, errors = field.validate(given)
                if errors:
                    located = [error | {"loc": ("path", name, *error["loc"])} for error in errors]
                    raise RequestValidationError(located)
                return value
        dependants += dependant.dependencies
    return given
