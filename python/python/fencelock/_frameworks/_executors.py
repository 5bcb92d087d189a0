"""Ties each call in a `ThreadPoolExecutor` to its submitter, instead of the thread that runs it.

A pool's thread serves unrelated requests in one context. So each call begins with no record of
earlier calls' SQLAlchemy transactions, and counts as running under the locks that its submitter
holds. Importing this module installs the hook.
"""

# ruff: noqa: ANN401

import functools
import sys
from collections.abc import Callable
from concurrent.futures.thread import ThreadPoolExecutor
from typing import Any, Final

from fencelock._transactions import _callers, _holds

_original: Final[Any] = ThreadPoolExecutor.submit


@functools.wraps(_original)
def _submit(pool: ThreadPoolExecutor, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    interpreters = sys.modules.get("concurrent.futures.interpreter")
    if isinstance(pool, getattr(interpreters, "InterpreterPoolExecutor", ())):
        # This subclass pickles its calls, which share no session with their submitter.
        return _original(pool, fn, *args, **kwargs)
    caller, holders = _callers.identify_caller(), _holds.holders.get()
    around = [weak for user, weak in _callers.used_in_context.get() if user == caller]
    call = _callers.PoolCall(around, (fn, *args, *kwargs.values()))

    def run(*args: Any, **kwargs: Any) -> Any:
        tokens: tuple[Any, ...] = (
            _callers.latest.set(None),
            _holds.holders.set(holders),
            _callers.used_in_context.set(()),
        )
        _callers.pool_thread.call = call
        try:
            return fn(*args, **kwargs)
        finally:
            _callers.pool_thread.call = None
            call.end()
            for token in tokens:
                token.var.reset(token)

    return _original(pool, run, *args, **kwargs)


ThreadPoolExecutor.submit = _submit  # type: ignore[method-assign,assignment]
