"""Closes fencelock in `multiprocessing` workers, which often exit without running `atexit`."""

import os
import sys
import threading
from collections.abc import Callable

from fencelock._process import _ending

shut_down: Callable[[], object] | None = None
"""The function that closes fencelock. `_exit` registers it here, as it is in a higher layer."""

_registered_pid = 0
"""The id of the process in which the finalizer is registered."""


def _on_worker_exit() -> None:
    if _ending.non_daemon_threads():
        # Other threads may still hold locks, and Python joins them only after the finalizers.
        util = sys.modules["multiprocessing.util"]
        util.Finalize(None, _shut_down_after_threads, exitpriority=-1000)
    elif shut_down is not None:
        shut_down()


def _shut_down_after_threads() -> None:
    # Join the threads now. Python calls `_shutdown` again next, which then does nothing.
    getattr(threading, "_shutdown")()  # noqa: B009 -- not in the type stubs
    if shut_down is not None:
        shut_down()


def register_finalizer() -> None:
    """Registers our finalizer if this process is a worker. Each new client calls this."""
    global _registered_pid
    util, process = (sys.modules.get(f"multiprocessing.{name}") for name in ("util", "process"))
    if util is None or process is None or _registered_pid == os.getpid():
        return
    if process.parent_process() is not None:
        _registered_pid = os.getpid()
        util.Finalize(None, _on_worker_exit, exitpriority=0)


def _after_fork() -> None:
    util = sys.modules.get("multiprocessing.util")
    if util is not None:
        # A new worker clears its parent's finalizers, and then runs the hooks registered here.
        util.register_after_fork(sys.modules[__name__], lambda _: register_finalizer())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
