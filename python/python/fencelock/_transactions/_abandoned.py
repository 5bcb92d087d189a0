"""Runs the garbage collector while a database transaction has kept locks for a long time.

A session or connection that the program has abandoned frees its locks when it is collected. But it
is part of a reference cycle, which an idle process would never collect, so its leases would be
renewed forever.
"""

import gc
from contextlib import suppress
from typing import Any, Final, NoReturn

from fencelock import _native
from fencelock._process import _greenlets
from fencelock._transactions._callers import Table

LOOK_INTERVAL: Final = 5.0
"""The seconds between two scans (*looks*) of the transactions that keep locks."""

_looks: Final[Table[int]] = Table()
"""For each open transaction that keeps locks, how many looks have found it."""

_started_generation: int | None = None


def watch(transaction: Any) -> None:  # noqa: ANN401
    """Notes that a transaction keeps locks, until it ends or is collected."""
    global _started_generation
    if _started_generation != _native.fork_generation():
        _started_generation = _native.fork_generation()
        _looks.clear()
        # If no thread can be started, rely on Python's automatic garbage collection.
        with suppress(RuntimeError):
            _greenlets.start_daemon(_collect_for_old_transactions, "fencelock-transactions")
    _looks.add(transaction, 0)


def _collect_for_old_transactions() -> NoReturn:
    while True:
        _greenlets.sleep_in_background(LOOK_INTERVAL)
        ages = {one.weak: _looks.get(one.weak, 0) + 1 for one in _looks.find_open()}
        _looks.update(ages)
        # A collection is slow, so a transaction causes one only each time that its age doubles.
        if any(age > 1 and age.bit_count() == 1 for age in ages.values()):
            gc.collect()
