from __future__ import annotations
import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any
from weakref import ref
from fencelock._process._credentials import run_in_new_loop
from fencelock.aio._port import active_loops, running_loop

class LoopRunner:
    __slots__ = ('_loop',)

    def __init__(self) -> None:
        self._loop: Callable[[], asyncio.AbstractEventLoop | None] = lambda: None
        with suppress(RuntimeError):
            self._loop = ref(running_loop())

    def __call__(self, function: Callable[[], Coroutine[Any, Any, object]]) -> object:
        ...
