"""Detects a function that has returned its work instead of doing it under the lock.

A plain decorator can hide an `async def` or a generator function, so only the result shows this.
"""

import inspect
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any, Final, TypeGuard
lazy import asyncio
lazy from concurrent.futures import Future

from fencelock._arguments._options import deferred_kind

_BODY_TYPES: Final = (CoroutineType, GeneratorType, AsyncGeneratorType)


def has_kind(function: Callable[..., object], *kinds: str) -> bool:
    """Whether `deferred_kind` gives one of `kinds` for `function`, or for one that it wraps."""
    found = inspect.unwrap(function, stop=lambda one: deferred_kind(one) in kinds)
    return deferred_kind(found) in kinds


def refuse_class(function: object) -> None:
    """Refuses a class as the target of a decorator, which would lock only its constructor.

    Raises:
        TypeError: `function` is a class.
    """
    if isinstance(function, type):
        raise TypeError(
            f"{function.__qualname__} is a class, whose methods would run without the lock; "
            "decorate each method"
        )


def _is_unstarted(generator: AsyncGeneratorType[Any, Any]) -> bool:
    return inspect.getasyncgenstate(generator) == inspect.AGEN_CREATED


def _is_own_body(function: Callable[..., object], result: object) -> bool:
    """Whether `result` surely is the body of `function`, which has not begun."""
    if isinstance(result, CoroutineType):
        return inspect.getcoroutinestate(result) == inspect.CORO_CREATED
    if isinstance(result, GeneratorType):
        is_new = inspect.getgeneratorstate(result) == inspect.GEN_CREATED
        return is_new and has_kind(function, "a generator function")
    return (
        isinstance(result, AsyncGeneratorType)
        and _is_unstarted(result)
        and has_kind(function, "an async generator function")
    )


def _is_future(result: object) -> TypeGuard[Future[object] | asyncio.Future[object]]:
    # A program that has no futures need not import their modules.
    modules = (sys.modules.get(name) for name in ("concurrent.futures", "asyncio"))
    return any(isinstance(result, getattr(module, "Future", ())) for module in modules)


def _may_run_later(function: Callable[..., object], result: object) -> bool:
    return (
        isinstance(result, _BODY_TYPES)
        or inspect.isawaitable(result)
        or _is_future(result)
        or (
            isinstance(result, AbstractContextManager | AbstractAsyncContextManager)
            and deferred_kind(inspect.unwrap(function)) is not None
        )
    )


def is_flask_stream(body: object) -> bool:
    """Whether Flask would stream `body`, if a view returns it alone or first in a tuple."""
    flask = sys.modules.get("flask")
    return isinstance(body, GeneratorType) and flask is not None and flask.has_request_context()


def refuse_unstarted_generator(result: object) -> None:
    """Refuses the result of a periodic job if it is a generator that nothing will run.

    Raises:
        TypeError: The result is refused.
    """
    if isinstance(result, GeneratorType):
        is_new = inspect.getgeneratorstate(result) == inspect.GEN_CREATED
    else:
        is_new = isinstance(result, AsyncGeneratorType) and _is_unstarted(result)
    if is_new:
        raise TypeError(
            f"the job has returned {result!r}, which never ran; loop over it in the job"
        )


def refuse_deferred_work(
    function: Callable[..., object], result: object, *, strict: bool = False
) -> None:
    """Refuses a result that is the function's own body, which would run after the release.

    Programs may return a future, a task or some generator on purpose. Only `strict` refuses those.

    Raises:
        TypeError: The result is refused.
    """
    if strict and type(result) is tuple and result and is_flask_stream(result[0]):
        result = result[0]
    if not (_may_run_later if strict else _is_own_body)(function, result):
        return
    advice = "decorate the `async def` itself by a client of fencelock.aio"
    if isinstance(result, CoroutineType):
        result.close()
    elif _is_future(result) and has_kind(function, "a coroutine function"):
        # Any other future may be shared, and is not ours to cancel.
        result.cancel()
    elif _is_future(result):
        advice = "wait for its result in the function"
    elif isinstance(result, GeneratorType):
        advice = "return a list or, in a view, a streaming response such as Response(generator)"
    elif isinstance(result, AbstractContextManager | AbstractAsyncContextManager):
        advice = "decorate the function that enters it"
    raise TypeError(
        f"{function!r} has returned a {type(result).__name__}, which would run without the lock; "
        f"{advice}, or take the lock in the body"
    )
