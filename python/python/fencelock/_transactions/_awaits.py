"""Finds the tasks of asyncio that are suspended until a task ends.

asyncio publishes this relation only from Python 3.14 on. Before, it exists as the callbacks that
asyncio adds to a future. An unknown kind of wait finds no task, so the caller waits for its lock.
"""

# ruff: noqa: ANN401

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Any


def find_chain(task: Any) -> list[Any]:
    """Returns the task, the task that awaits it, the task that awaits that one, and so on."""
    task_class = sys.modules["asyncio"].Task
    chain, seen, future = [], set(), task
    while future is not None and future not in seen:
        seen.add(future)
        if future is task or isinstance(future, task_class):
            chain.append(future)
        future = next(_find_woken(future), None)
    return chain


def is_in_wait_for(task: Any, caller: Any) -> bool:
    """Whether `wait_for` has made this task for a caller. From Python 3.12 on, it makes none."""
    wake = getattr(sys.modules["asyncio.tasks"], "_release_waiter", None)
    for child, parent in pairwise(find_chain(task)):
        callbacks = tuple(child._callbacks or ())
        if not any(isinstance(one, partial) and one.func is wake for one, _ in callbacks):
            return False
        if parent is caller:
            return True
    return False


def _find_woken(future: Any) -> Iterator[Any]:
    """Yields the tasks and futures that go on when this future ends."""
    for callback, _context in tuple(getattr(future, "_callbacks", None) or ()):
        owner = getattr(callback, "__self__", None)
        if getattr(owner, "_fut_waiter", None) is future:
            yield owner
            continue
        function = callback.func if isinstance(callback, partial) else callback
        if not (getattr(function, "__module__", None) or "").startswith("asyncio."):
            continue
        # Find the future that this callback completes. A `TaskGroup` keeps it in
        # `_on_completed_fut`. `gather`, `wait` and `wait_for` pass it as an argument or in a
        # closure.
        values = [getattr(owner, "_on_completed_fut", None), *getattr(callback, "args", ())]
        for cell in getattr(function, "__closure__", None) or ():
            with suppress(ValueError):
                values.append(cell.cell_contents)
        for value in values:
            # Skip tasks: only a task's own wake-up callback resumes it, which is handled above.
            if sys.modules["asyncio"].isfuture(value) and not hasattr(value, "get_coro"):
                if value is not future and not value.done():
                    yield value
