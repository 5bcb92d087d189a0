"""Tasks release their own leases although their code has no frames, as after Cython."""

import asyncio
from collections.abc import Coroutine, Iterator
from contextlib import closing
from functools import partial
from operator import call
from typing import Any

import pytest

import fencelock
from conftest import Run


def frameless(steps: Iterator[Any]) -> Any:
    """Returns a coroutine that calls each step from C, and yields to the loop after each."""
    # A failed lookup maps each result to the None that asks the loop for another iteration.
    results = map({}.get, map(call, steps))
    methods = dict.fromkeys(("send", "throw", "close"))  # Tasks resume by `__next__`.
    methods |= {"__next__": results.__next__, "__await__": lambda self: self}
    return type("Compiled", (Coroutine,), methods)()


@pytest.mark.parametrize("depth", [1, 2])
def test_each_task_releases_its_own_leases(
    run: Run, client: fencelock.Client, name: str, depth: int
) -> None:
    lock = client.lock(name, slots=3 * depth, ttl=600)

    def work(iterations: int) -> Iterator[Any]:
        leases: list[fencelock.Lease] = []
        for _ in range(depth):
            yield partial(leases.extend, map(call, [lock.__enter__]))
        yield from [int] * iterations
        while leases:
            assert all(lease.is_held() for lease in leases)
            yield partial(lock.__exit__, None, None, None)
            assert not leases.pop().is_held()

    async def main() -> None:
        await asyncio.gather(*(frameless(work(iterations)) for iterations in (5, 1, 9)))

    run(main())
    assert not client.inspect(name).holders


def test_blocks_nest_whichever_code_resumes_their_task(client: fencelock.Client, name: str) -> None:
    """Profilers wrap the loop's callbacks, and fencelock resumes the task that gets a response."""
    lock, leases = client.lock(name, shared=True, ttl=600), list[fencelock.Lease]()

    class Loop(asyncio.SelectorEventLoop):
        def call_soon(self, callback: Any, *args: Any, context: Any = None) -> Any:  # type: ignore[override]
            step = partial(callback, *args)
            return super().call_soon(
                (lambda: step()) if len(leases) == 1 else step, context=context
            )

    def work() -> Iterator[Any]:
        for _ in range(2):
            yield partial(leases.extend, map(call, [lock.__enter__]))
        while leases:
            yield partial(lock.__exit__, None, None, None)
            assert not leases.pop().is_held()

    with closing(Loop()) as loop:
        loop.run_until_complete(frameless(work()))


def test_a_task_does_not_end_its_open_block_for_another_task(
    run: Run, client: fencelock.Client, name: str
) -> None:
    lock = client.lock(name, shared=True, ttl=600)

    async def enter() -> None:
        lock.__enter__()

    def leave() -> None:
        lock.__exit__(None, None, None)

    async def main() -> None:
        await asyncio.create_task(enter())
        with lock as lease:
            with pytest.raises(fencelock.NotHeldError, match="which of them"):
                leave()
            assert lease.is_held()
        leave()

    run(main())
