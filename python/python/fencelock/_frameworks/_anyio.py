"""Counts a call in anyio's thread pool as a step of the task that awaits it.

FastAPI runs the setup and the teardown of each `def` dependency, and a `def` handler, as separate
such calls, each in its own copy of the request's context. Without this hook, a lock taken in one
call would not know of the SQLAlchemy session used in another. Importing this module installs the
hook.
"""

# ruff: noqa: ANN401

import functools
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, Final

from anyio import CapacityLimiter, to_thread

from fencelock._transactions import _callers, _holds, _kept

_VARIABLES: Final[list[ContextVar[Any]]] = [_callers.latest, _holds.holders, _callers.entered]
"""The context variables that are copied from the pool's thread back to the awaiting task."""

_original: Final[Any] = to_thread.run_sync


@functools.wraps(_original)
async def _run_sync(func: Callable[..., Any], *args: Any, **options: Any) -> Any:
    task = _callers.identify()
    if options.get("limiter") is None and _kept.has_locks():
        # Waiters for this task's locks may fill the pool, so it must not queue behind them.
        if to_thread.current_default_thread_limiter().available_tokens < 1:
            options["limiter"] = CapacityLimiter(1)
    values: dict[ContextVar[Any], object] = {}

    def step() -> Any:
        _callers.worker.task = task
        try:
            return func(*args)
        finally:
            _callers.worker.task = None
            values.update({variable: variable.get() for variable in _VARIABLES})

    try:
        return await _original(step, **options)
    finally:
        for variable, value in values.copy().items():
            variable.set(value)


to_thread.run_sync = _run_sync  # type: ignore[assignment]
