"""Closes fencelock at the interpreter's exit."""

from __future__ import annotations

import atexit

from fencelock import _events, _workers, client
from fencelock._drop_in import holdings


@atexit.register
def _leave() -> None:
    try:
        client.finish_all()
    finally:
        holdings.leave_to_expire()
        # This releases all other leases, and ends all waits. Remaining callbacks run after it.
        client.close_all()
        _events.stop()


_workers.leave = _leave
