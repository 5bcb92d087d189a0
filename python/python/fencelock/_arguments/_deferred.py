"""Detects a function that has returned its work instead of doing it under the lock.

A plain decorator can hide an `async def` or a generator function, so only the result shows this.

By then the function has run, and an error makes its caller repeat it. So only a result that has
certainly not begun is refused. A future, for example, may stand for work that is done.
"""

import inspect
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import Any

from fencelock._arguments._options import deferred_kind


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


def _is_unstarted(body: object) -> bool:
    """Whether `body` is a coroutine or a generator that has not begun."""
    if isinstance(body, CoroutineType):
        return inspect.getcoroutinestate(body) == inspect.CORO_CREATED
    if isinstance(body, GeneratorType):
        return inspect.getgeneratorstate(body) == inspect.GEN_CREATED
    return (
        isinstance(body, AsyncGeneratorType)
        and inspect.getasyncgenstate(body) == inspect.AGEN_CREATED
    )


def _is_own_body(function: Callable[..., object], result: object) -> bool:
    """Whether `result` surely is the body of `function`, which has not begun."""
    kind = "a generator" if isinstance(result, GeneratorType) else "an async generator"
    return _is_unstarted(result) and (
        isinstance(result, CoroutineType) or has_kind(function, f"{kind} function")
    )


def _is_task(result: object) -> bool:
    # A program that has no tasks need not import asyncio.
    return isinstance(result, getattr(sys.modules.get("asyncio"), "Task", ()))


def _has_not_begun(function: Callable[..., object], result: Any) -> bool:  # noqa: ANN401
    """Whether `result` is an unstarted body, or a task or context manager with `function`'s own."""
    if _is_task(result):
        return has_kind(function, "a coroutine function") and _is_unstarted(result.get_coro())
    if isinstance(result, AbstractContextManager | AbstractAsyncContextManager):
        # The results of `contextmanager` and `asynccontextmanager` keep their generator in `gen`.
        return _is_own_body(function, inspect.getattr_static(result, "gen", None))
    return _is_unstarted(result)


def is_flask_stream(body: object) -> bool:
    """Whether Flask would stream `body`, if a view returns it alone or first in a tuple."""
    flask = sys.modules.get("flask")
    return isinstance(body, GeneratorType) and flask is not None and flask.has_request_context()


def refuse_unstarted_generator(result: object) -> None:
    """Refuses the result of a periodic job if it is a generator that nothing will run.

    Raises:
        TypeError: The result is refused.
    """
    if _is_unstarted(result):
        raise TypeError(
            f"the job has returned {result!r}, which never ran; loop over it in the job"
        )


def refuse_deferred_work(
    function: Callable[..., object],
    result: Any,  # noqa: ANN401
    *,
    strict: bool = False,
) -> None:
    """Refuses a result that is the function's own body, which would run after the release.

    Programs may return some other unstarted generator on purpose. Only `strict` refuses that, and
    the function's own body inside a task or a context manager.

    Raises:
        TypeError: The result is refused.
    """
    if not (_has_not_begun if strict else _is_own_body)(function, result):
        return
    advice = "decorate the `async def` itself by a client of fencelock.aio"
    if isinstance(result, CoroutineType):
        result.close()
    elif _is_task(result):
        result.cancel()
    elif isinstance(result, GeneratorType):
        advice = "return a list or, in a view, a streaming response such as Response(generator)"
    elif isinstance(result, AbstractContextManager | AbstractAsyncContextManager):
        advice = "decorate the function that enters it"
    raise TypeError(
        f"{function!r} has returned a {type(result).__name__}, which would run without the lock; "
        f"{advice}, or take the lock in the body"
    )
