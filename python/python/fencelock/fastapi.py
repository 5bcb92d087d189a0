"""A dependency for FastAPI 0.122 or later: a request holds a lock.

Write `lease: Annotated[Lease, locked("invoice-{number}")]` as a parameter of a handler, with or
without `async`. The request waits for the lock in the event loop, and keeps no thread busy.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, suppress
from string import Formatter
from typing import Annotated, Any, Literal

from fastapi import Depends, HTTPException
from fastapi.exceptions import RequestValidationError
from fastapi.requests import HTTPConnection

from fencelock import _servers, aio
from fencelock._deferred import has_kind
from fencelock._options import Duration, timeout_seconds
from fencelock._redis_clients import NO_TLS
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
    the handler, and does not change a response that the handler has returned.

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
    # Build this here, so that a bad name fails now. Python 3.14 evaluates the annotation below
    # lazily.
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
            try:
                await lease.__aenter__()
                yield lease
            except LockLostError as error:
                if lease.is_held():
                    raise
                raise _unavailable_error() from error

    return Depends(hold, scope=scope)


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
        return await lock.acquire(limit)
    except WouldDeadlockError:
        # Two dependencies of one request name the same lock, which is a bug in the program.
        raise
    except AcquireTimeoutError as error:
        raise HTTPException(status_code, "another request holds the lock") from error
    except (UnavailableError, ClosedError) as error:
        raise _unavailable_error() from error


def _unavailable_error() -> HTTPException:
    return HTTPException(503, "the lock is not available; try again", {"Retry-After": "5"})


async def _release(lease: Lease) -> None:
    # Ignore a lost lease: the handler's work is already committed, and the loss is already logged.
    with suppress(LockLostError):
        await lease.__aexit__(None, None, None)


def _handler_yields(connection: HTTPConnection) -> bool:
    """Whether the handler is a generator, whose body FastAPI runs after the scope "function"."""
    handler = connection.scope["route"].dependant.call
    return has_kind(handler, "a generator function", "an async generator function")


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
                f"lock {template!r}: the route has no path parameter {min(missing)!r}; for other "
                "values, give a dependency that returns the name"
            )
        return template.format_map({field: _path_value(connection, field) for field in fields})

    return name


def _path_value(connection: HTTPConnection, name: str) -> object:
    """Returns a path parameter as the handler or one of its dependencies gets it."""
    given = connection.path_params[name]
    dependants = [connection.scope["route"].dependant]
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
