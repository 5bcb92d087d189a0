"""Closes fencelock at the interpreter's exit, after all exit handlers of the program.

That releases no lease that is still held: Python flushes its files later, and daemon threads go on
until then. The engine decides about those leases at the end of the process.
"""

import atexit
import threading

from fencelock import _native, client
from fencelock._process import _clients, _events, _greenlets, _leases, _workers


def _silence_daemon_threads() -> None:
    """Drops the uncaught errors of daemon threads, whose calls the close is about to fail.

    Python aborts if it stops such a thread while that prints its traceback.
    """
    report = threading.excepthook

    def report_unless_daemon(uncaught: threading.ExceptHookArgs) -> None:
        if not threading.current_thread().daemon:
            report(uncaught)

    threading.excepthook = report_unless_daemon


def _close_clients() -> None:
    """Finishes the releases that have begun. From then on, no lock is acquired."""
    clients = [one._native for one in list(_clients.live_clients)]
    _native.begin_exit([lease._native for lease in _leases.find_all_held()])
    hub = _greenlets.current_hub()
    if hub is None:
        _native.close_at_exit(clients)
        return
    for closing in [hub.begin(one.begin_close_at_exit) for one in clients]:
        hub.finish(*closing)


def _shut_down() -> None:
    try:
        client.wait_for_grace_periods()
    finally:
        _clients.has_shut_down = True
        _silence_daemon_threads()
        # This ends all waits. Pending callbacks then run in `stop`.
        _close_clients()
        _events.stop()


class _ExitHandler:
    """An exit handler whose destructor closes fencelock.

    Handlers run in reverse order of registration, so those registered before our import run after
    ours, and may still use locks. `atexit` drops the handlers once all have run, while the
    interpreter still works. The destructor therefore runs last.
    """

    was_called = False

    def __call__(self) -> None:
        self.was_called = True
        # Do this now: running work and metrics may depend on things that a later handler shuts
        # down.
        client.wait_for_grace_periods()
        _events.run_exit_hooks()

    def __del__(self) -> None:
        # A new `multiprocessing` worker drops the handlers uncalled and keeps running: don't close
        # then. If an exit handler imports fencelock, ours is registered too late to be called, but
        # the main thread has ended: do close then.
        if self.was_called or not threading.main_thread().is_alive():
            _shut_down()


atexit.register(_ExitHandler())
_workers.shut_down = _shut_down
