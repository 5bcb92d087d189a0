"""Finds the tasks of asyncio that are suspended until a task ends.

This module follows the done callbacks that asyncio adds to a future. asyncio's own call graph would
not do: there, a `TaskGroup`'s parent counts as awaiting the group's tasks even while it still runs.
For an unknown kind of wait, no task is found. An acquire then can't borrow the lease that a
transaction keeps, and waits for the lock as usual.
"""

# ruff: noqa: ANN401

import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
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
        # `_on_completed_fut`. `gather` and `wait` pass it as an argument or in a closure.
        values: list[Any] = [getattr(owner, "_on_completed_fut", None)]
        values += getattr(callback, "args", ())
        for cell in getattr(function, "__closure__", None) or ():
            with suppress(ValueError):
                values.append(cell.cell_contents)
        for value in values:
            # Skip tasks: only a task's own wake-up callback resumes it, which is handled above.
            if sys.modules["asyncio"].isfuture(value) and not hasattr(value, "get_coro"):
                if value is not future and not value.done():
                    yield value
