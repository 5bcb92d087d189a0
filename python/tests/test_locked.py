"""`Client.locked`, whose lock is named by the arguments of each call."""

import asyncio
import contextlib
import functools
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace
from typing import Any

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT


def test_the_arguments_name_the_lock(client: fencelock.Client) -> None:
    @client.locked("{kind}-{order.id}-{row[0]}", ttl=600)
    def name(order: object, row: list[str], kind: str = "invoice") -> str:
        return fencelock.current_lease().name

    order = SimpleNamespace(id=17)
    assert name(order, ["a"]) == name(row=["a"], order=order) == "invoice-17-a"
    # An argument is text, and never a template.
    assert name(order, ["{kind}"], "b") == "b-17-{kind}"
    assert client.inspect("invoice-17-a").holder is None
    with pytest.raises(fencelock.NotHeldError, match="found no lease"):
        fencelock.current_lease()


def test_no_update_is_lost(client: fencelock.Client, name: str) -> None:
    totals = [0, 0]

    @client.locked(lambda account: f"{name}-{account}")
    def add(account: int) -> None:
        total = totals[account]
        time.sleep(0)  # Lets another thread run.
        totals[account] = total + 1

    with ThreadPoolExecutor(8) as threads:
        list(threads.map(add, [0, 1] * 30))
    assert totals == [30, 30]


def test_a_taken_lock_times_out_and_a_nested_call_fails(
    client: fencelock.Client, name: str
) -> None:
    @client.locked("{key}", timeout=0)
    def attempt(key: str) -> None: ...

    @client.locked("{key}")
    def nested(key: str) -> None:
        nested(key)

    with client.lock(name), pytest.raises(fencelock.AcquireTimeoutError):
        attempt(name)
    with pytest.raises(fencelock.WouldDeadlockError):
        nested(name)
    attempt(name)


def test_mistakes_are_reported(client: fencelock.Client) -> None:
    def work(order: object) -> None: ...

    async def later(order: object) -> None: ...

    for template, words in [("a-{id}", "no parameter"), ("a-{}", "no parameter"), ("{", "brace")]:
        with pytest.raises(fencelock.InvalidArgumentError, match=words):
            client.locked(template)(work)
    with pytest.raises(fencelock.InvalidArgumentError, match=r"TTL|ttl"):
        client.locked("a", ttl=0)
    with pytest.raises(TypeError, match=r"fencelock\.aio"):
        client.locked("a")(later)
    for value, words in [(None, "is None"), (object(), "another lock")]:
        with pytest.raises(fencelock.InvalidArgumentError, match=words):
            client.locked("a-{order}")(work)(value)


def test_tasks_lose_no_update_and_a_loss_cancels_the_call(url: str, name: str) -> None:
    client = fencelock.aio.connect(url, lazy=True)
    totals = {name: 0}

    @client.locked("{key}")
    async def add(key: str) -> None:
        total = totals[key]
        await asyncio.sleep(0)
        totals[key] = total + 1

    @client.locked("{key}", ttl=600)
    async def lose(key: str) -> None:
        await client.force_release(fencelock.aio.current_lease().name)
        await asyncio.Event().wait()

    async def main() -> None:
        await asyncio.gather(*(add(name) for _ in range(50)))
        with pytest.raises(fencelock.LockLostError):
            await lose(name)
        await client.close()

    asyncio.run(main())
    assert totals[name] == 50
    with pytest.raises(TypeError, match="async def"):
        client.locked("a")(lambda: None)  # type: ignore[arg-type, return-value]


def test_an_async_def_behind_a_plain_decorator_never_runs_unlocked(
    client: fencelock.Client, url: str, name: str
) -> None:
    async def pay() -> str:
        with pytest.raises(fencelock.NotHeldError, match=r"aio\.current_lease"):
            fencelock.current_lease()
        return fencelock.aio.current_lease().name

    wrapped = functools.wraps(pay)(lambda: pay())
    with pytest.raises(TypeError, match="would run without the lock"):
        asyncio.run(client.locked(name)(wrapped)())

    async def main() -> str:
        async with fencelock.aio.connect(url) as locks:
            return await locks.locked(name)(wrapped)()

    assert asyncio.run(main()) == name


def test_a_scheduled_coroutine_is_refused_and_cancelled(
    client: fencelock.Client, name: str
) -> None:
    scheduled = []

    async def pay() -> None:
        pytest.fail("the body has run without the lock")

    @client.locked(name)
    @functools.wraps(pay)
    def start() -> Any:
        scheduled.append(asyncio.create_task(pay()))
        return scheduled[0]

    async def main() -> None:
        with pytest.raises(TypeError, match="would run without the lock"):
            start()
        with pytest.raises(asyncio.CancelledError):
            await asyncio.wait_for(scheduled[0], HANG_LIMIT)

    asyncio.run(main())


def test_a_result_that_may_have_run_is_returned(client: fencelock.Client, name: str) -> None:
    class Model:
        def __await__(self) -> Any: ...

    async def pay() -> None: ...

    def is_returned(result: object, wrapped: Any = lambda: None) -> bool:
        return client.locked(name)(functools.wraps(wrapped)(lambda: result))() is result

    async def main() -> None:
        begun = (number for number in range(2))
        next(begun)
        await (finished := asyncio.create_task(pay()))
        with ThreadPoolExecutor() as pool:
            for result in (pool.submit(int), finished, begun, Model(), contextlib.nullcontext()):
                assert is_returned(result)
                assert is_returned(result, pay)
        follow_up = asyncio.create_task(pay())
        assert is_returned(follow_up)
        await follow_up

    asyncio.run(main())


def test_a_generator_function_is_told_to_lock_inside(client: fencelock.Client) -> None:
    def rows() -> Iterator[int]:
        yield 1

    async def rows_async() -> Any:
        yield 1

    for function in (rows, rows_async):
        with pytest.raises(TypeError, match="acquire the lock inside it"):
            client.locked("a")(function)


def test_a_hidden_generator_is_refused(client: fencelock.Client, name: str) -> None:
    def rows() -> Iterator[int]:
        yield 1

    with pytest.raises(TypeError, match="would run without the lock"):
        client.locked(name)(lambda: rows())()
    with pytest.raises(TypeError, match="would run without the lock"):
        client.locked(name)(contextlib.contextmanager(rows))()
    assert client.locked(name)(functools.wraps(rows)(lambda: list(rows())))() == [1]


def test_missing_parentheses_are_reported(client: fencelock.Client, url: str) -> None:
    advice = r"write @client\.locked\("

    def settle(number=0, *others):  # type: ignore[no-untyped-def]  # noqa: ANN001, ANN002, ANN202
        return number

    async def pay() -> str:
        return "paid"

    decorators: list[Any] = [client.locked, fencelock.aio.connect(url, lazy=True).locked]
    for locked in decorators:
        with pytest.raises(TypeError, match=advice):
            locked(pay)
        # This one could be a function that returns the name, so only its call shows the mistake.
        for args in ((), (17,), (print, 2)):
            with pytest.raises(TypeError, match=advice):
                locked(settle)(*args)
        with pytest.raises(TypeError, match=advice):
            locked(settle)(number=17)


def test_a_set_in_a_name_is_refused(client: fencelock.Client) -> None:
    def work(ids: object) -> str:
        return fencelock.current_lease().name

    for ids in ({"a", "b"}, frozenset("a"), [1, ({"a"},)], {"ids": {"a"}}):
        with pytest.raises(fencelock.InvalidArgumentError, match="sorted"):
            client.locked("a-{ids}")(work)(ids)
    with pytest.raises(fencelock.InvalidArgumentError, match="sorted"):
        client.locked(lambda ids: ids)(work)({"a", "b"})
    assert client.locked("a-{ids}")(work)(sorted({2, 1})) == "a-[1, 2]"
