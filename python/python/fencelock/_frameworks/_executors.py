"""Ties each call in a `ThreadPoolExecutor` to its submitter, instead of the thread that runs it.

A pool's thread serves unrelated requests in one context. So each call begins with no record of
earlier calls' transactions, and counts as running under the locks that its submitter
holds. Importing this module installs the hook.
"""

# ruff: noqa: ANN401

import sys
from concurrent.futures.thread import ThreadPoolExecutor
from typing import Any

from fencelock._frameworks._wrapping import install
from fencelock._transactions import _callers, _holds, _kept


def _submit(method: Any, pool: ThreadPoolExecutor, fn: Any, /, *args: Any, **kwargs: Any) -> Any:
    interpreters = sys.modules.get("concurrent.futures.interpreter")
    if isinstance(pool, getattr(interpreters, "InterpreterPoolExecutor", ())):
        # This subclass pickles its calls, which share no session with their submitter.
        return method(pool, fn, *args, **kwargs)
    holders, call = _holds.holders.get(), _callers.PoolCall((fn, *args, *kwargs.values()))
    submitter, starters = call.submitter, _holds.starters.get()
    # Waiters for the submitter's locks may fill asyncio's pool, so it must not queue behind them.
    # The program's own pools are left alone, as it may rely on their size and their threads.
    needs_spare_thread = (
        getattr(pool, "_thread_name_prefix", None) == "asyncio"
        and len(pool._threads) >= pool._max_workers
        and not submitter.has_spare_thread
        and _kept.has_locks()
    )

    def run(*args: Any, **kwargs: Any) -> Any:
        tokens: tuple[Any, ...] = (
            _callers.latest.set(None),
            _holds.holders.set(holders),
            _holds.starters.set(starters),
            _callers.entered.set(()),
        )
        _callers.worker.call = call
        try:
            return fn(*args, **kwargs)
        finally:
            _callers.worker.call = None
            call.end()
            for token in tokens:
                token.var.reset(token)

    if not needs_spare_thread:
        return method(pool, run, *args, **kwargs)
    spare, submitter.has_spare_thread = ThreadPoolExecutor(1, "asyncio-spare"), True
    future = method(spare, run, *args, **kwargs)
    future.add_done_callback(lambda _: setattr(submitter, "has_spare_thread", False))
    spare.shutdown(wait=False)
    return future


install((ThreadPoolExecutor, "submit", _submit))
