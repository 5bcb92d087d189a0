"""Tells the tasks that wait for a lock that a transaction may now lend it to them.

If two tasks acquire one lock in one transaction, the second waits at the server. The first one's
release never reaches the server, as the transaction keeps the lease.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING
from weakref import WeakKeyDictionary, ref

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from fencelock._process._leases import LockKey
    from fencelock._transactions._borrowing import Borrower

type Waits = dict[LockKey, dict[ref[Borrower], None]]
"""The waits for each lock, oldest first.

The references are weak, so that the abandoned task of a closed loop can be collected.
"""

by_loop: WeakKeyDictionary[AbstractEventLoop, Waits] = WeakKeyDictionary()
"""The waits in each event loop. Only a loop's own thread changes its part."""


def offer(key: LockKey) -> None:
    """Lets the waiting tasks try to borrow a lock's lease. Any thread may call this."""
    for weak in by_loop.keyrefs():
        if (loop := weak()) is not None and key in (waits := by_loop.get(loop, {})):
            # The program may have closed the loop without ending its tasks.
            with suppress(RuntimeError):
                loop.call_soon_threadsafe(_offer_in_loop, waits, key)


def _offer_in_loop(waits: Waits, key: LockKey) -> None:
    for weak in tuple(waits.get(key, ())):
        if (borrower := weak()) is not None and borrower.try_borrow():
            return
