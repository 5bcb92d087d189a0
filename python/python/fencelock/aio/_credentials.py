"""Runs an asynchronous credentials function in one of the program's event loops."""

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any
from weakref import ref

from fencelock._process._credentials import run_in_new_loop
from fencelock.aio._port import active_loops, running_loop


class LoopRunner:
    """Keeps a function in one loop while that runs, as it may use objects of that loop.

    The first choice is the loop that creates the client, the next is another one that uses
    fencelock, and the last is a new one.
    """

    __slots__ = ("_loop",)

    def __init__(self) -> None:
        self._loop: Callable[[], asyncio.AbstractEventLoop | None] = lambda: None
        with suppress(RuntimeError):
            self._loop = ref(running_loop())

    def __call__(self, function: Callable[[], Coroutine[Any, Any, object]]) -> object:
        """Runs `function` in the loop, and blocks the calling thread until it has returned."""
        loops: list[Any] = active_loops()
        if not loops:
            return run_in_new_loop(function)
        loop: Any = known if (known := self._loop()) in loops else loops[-1]
        self._loop = ref(loop)
        if isinstance(loop, asyncio.AbstractEventLoop):
            return asyncio.run_coroutine_threadsafe(function(), loop).result()
        return loop.run_from_thread(function)
