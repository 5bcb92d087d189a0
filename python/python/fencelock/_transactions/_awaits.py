"""Finds the tasks of asyncio that are suspended until a task ends.

This module follows the done callbacks that asyncio adds to a future. asyncio's own call graph would
not do: there, a `TaskGroup`'s parent counts as awaiting the group's tasks even while it still runs.
For an unknown kind of wait, no task is found. An acquire then can't borrow the lease that a
transaction keeps, and waits for the lock as usual.
"""

# ruff: noqa: ANN401

import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from types import FunctionType
from typing import Any


def unwrap(values: Iterable[object], depth: int) -> Iterator[Any]:
    """Yields the values, and those that partials and closures among them have bound."""
    for value in values if depth else ():
        yield value
        if isinstance(value, partial):
            yield from unwrap((value.func, *value.args, *value.keywords.values()), depth - 1)
        elif isinstance(value, FunctionType):
            for cell in value.__closure__ or ():
                # A variable that is not assigned yet has an empty cell.
                with suppress(ValueError):
                    yield from unwrap((cell.cell_contents,), depth - 1)


def find_chain(task: Any) -> list[Any]:
    """Returns the task, the task that awaits it, the task that awaits that one, and so on."""
    chain, seen, future = [], set(), task
    while future is not None and future not in seen:
        seen.add(future)
        if future is task or isinstance(future, sys.modules["asyncio"].Task):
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
        for value in unwrap([getattr(owner, "_on_completed_fut", None), callback], 2):
            # Skip tasks: only a task's own wake-up callback resumes it, which is handled above.
            if sys.modules["asyncio"].isfuture(value) and not hasattr(value, "get_coro"):
                if value is not future and not value.done():
                    yield value
