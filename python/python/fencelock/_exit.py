"""Closes fencelock at the interpreter's exit, after all exit handlers of the program."""

from __future__ import annotations

import atexit
import threading

from fencelock import _ending, _events, _workers, client


def _leave() -> None:
    try:
        client.finish_all()
    finally:
        # This releases all leases, and ends all waits. Remaining callbacks run after it.
        client.close_all()
        _events.stop()


class _Handler:
    """An exit handler whose destructor closes fencelock.

    Handlers run in the reverse order of their registration, so those from before our import run
    after ours. `atexit` drops the handlers when all have run, and the interpreter still works then.
    """

    was_called = False

    def __call__(self) -> None:
        self.was_called = True
        # Running work and measurements may need what a later handler shuts down.
        client.finish_all()
        _events.begin_exit()
        if _workers.will_be_joined():
            # A worker that waits for one of our leases would keep the process from its end.
            for known in _ending.leases.copy():
                if (lease := known()) is not None and lease.is_held():
                    lease._lock._client._native.close()

    def __del__(self) -> None:
        # `multiprocessing` drops the handlers uncalled in a new worker, which goes on. A handler
        # that imports fencelock registers ours too late for a call.
        if self.was_called or not threading.main_thread().is_alive():
            _leave()


atexit.register(_Handler())
_workers.leave = _leave
