"""No decorator lets a function's body run after the release of its lock."""

import asyncio
import contextlib
import functools
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import Future
from typing import Any

import pytest

import fencelock
import fencelock.aio

pytestmark = pytest.mark.file


def plain() -> None: ...


async def pay() -> int:
    return 1


def rows() -> Iterator[int]:
    yield 1


async def stream() -> AsyncIterator[int]:
    yield 1


def hide(function: Any) -> Any:
    return functools.wraps(function)(lambda: function())


def hide_in_coroutine(function: Any) -> Any:
    @functools.wraps(function)
    async def wrapper() -> object:
        return function()

    return wrapper


HIDDEN: dict[str, Any] = {
    "coroutine": hide(pay),
    "bare coroutine": lambda: pay(),
    "generator": hide(rows),
    "async generator": hide(hide(stream)),
    "generator around a function": hide(functools.wraps(plain)(lambda: (yield))),
}
each_hidden = pytest.mark.parametrize("function", HIDDEN.values(), ids=list(HIDDEN))


@each_hidden
def test_a_lock_refuses_a_hidden_body(client: fencelock.Client, function: Any) -> None:
    with pytest.raises(TypeError, match="would run without the lock"):
        client.lock("a")(function)()
    assert client.inspect("a").holder is None


@each_hidden
@pytest.mark.parametrize("method", ["lock", "locked"])
def test_the_async_decorators_refuse_a_hidden_body(url: str, method: str, function: Any) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            with pytest.raises(TypeError, match="would run without the lock"):
                await getattr(client, method)("a")(hide_in_coroutine(function))()

    asyncio.run(main())


@each_hidden
def test_a_job_whose_body_has_not_run_is_not_done(client: fencelock.Client, function: Any) -> None:
    with pytest.raises(TypeError, match="would run without the lock"):
        client.once("a", "tick", function)
    assert client.once("a", "tick", lambda: None)


def test_an_async_job_whose_body_has_not_run_is_not_done(url: str) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            for job in (hide(rows), hide(stream), hide_in_coroutine(pay)):
                with pytest.raises(TypeError, match="would run without the lock"):
                    await client.once("a", "tick", job)
            assert await client.once("a", "tick", hide(pay))

    asyncio.run(main())


def test_results_that_are_returned_on_purpose_pass(client: fencelock.Client, url: str) -> None:
    def returning(result: object, wrapped: Any) -> Callable[[], object]:
        return functools.wraps(wrapped)(lambda: result)

    async def main() -> None:
        begun_rows, begun_stream = rows(), stream()
        next(begun_rows)
        await anext(begun_stream)
        functions = [
            returning(Future(), pay),
            returning(asyncio.create_task(pay()), pay),
            returning(rows(), plain),
            returning(stream(), plain),
            returning(rows(), pay),
            returning(begun_rows, rows),
            returning(begun_stream, stream),
            returning(contextlib.contextmanager(rows)(), rows),
        ]
        async with fencelock.aio.connect(url) as locks:
            for function in functions:
                assert client.lock("a")(function)() is function()
                assert await locks.lock("a")(hide_in_coroutine(function))() is function()

    asyncio.run(main())
