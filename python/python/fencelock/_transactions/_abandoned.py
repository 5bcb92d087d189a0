"""Runs the garbage collector while a database transaction has kept locks for a long time.

A session or connection that the program has abandoned frees its locks when it is collected. But it
is part of a reference cycle, which an idle process would never collect, so its leases would be
renewed forever.
"""

import gc
from contextlib import suppress
from typing import Final, NoReturn

from fencelock import _native
from fencelock._process import _greenlets

LOOK_INTERVAL: Final = 5.0
"""The seconds between two scans (*looks*) of the transactions that keep locks."""

_looks: dict[int, list[int]] = {}
"""For the id of each transaction that keeps locks, how many looks have found it."""

_started_generation: int | None = None


def watch(transaction: object) -> None:
    """Notes that a transaction keeps locks, until `forget`."""
    global _started_generation
    if _started_generation != _native.fork_generation():
        _started_generation = _native.fork_generation()
        _looks.clear()
        # If no thread can be started, rely on Python's automatic garbage collection.
        with suppress(RuntimeError):
            _greenlets.start_daemon(_collect_for_old_transactions, "fencelock-transactions")
    _looks.setdefault(id(transaction), [0])


def forget(transaction: object) -> None:
    """Notes the end of a transaction."""
    _looks.pop(id(transaction), None)


def _collect_for_old_transactions() -> NoReturn:
    while True:
        _greenlets.sleep_in_background(LOOK_INTERVAL)
        is_due = False
        for looks in _looks.copy().values():
            looks[0] += 1
            # A collection is slow, so a transaction causes one only each time that its age doubles.
            is_due |= looks[0] > 1 and looks[0].bit_count() == 1
        if is_due:
            gc.collect()
