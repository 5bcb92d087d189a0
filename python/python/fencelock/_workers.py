"""Workers of `multiprocessing`, which often end without running `atexit` functions."""

from __future__ import annotations

import os
import sys
import threading
from collections.abc import Callable

leave: Callable[[], object] | None = None
"""The function to call at the end of the process."""

_watched = 0
"""The process in which our exit function is registered."""


def _leave() -> None:
    from fencelock import _ending

    if _ending.others():
        # Other threads may hold locks, and Python waits for them after this.
        util = sys.modules["multiprocessing.util"]
        util.Finalize(None, _leave_after_threads, exitpriority=-1000)
    elif leave is not None:
        leave()


def _leave_after_threads() -> None:
    # Python calls this function next. Its second call does nothing.
    getattr(threading, "_shutdown")()  # noqa: B009 -- no checker knows it
    if leave is not None:
        leave()


def watch() -> None:
    """Registers our exit function, if this process is a worker. Each new client calls this."""
    global _watched
    util, process = (sys.modules.get(f"multiprocessing.{name}") for name in ("util", "process"))
    if util is None or process is None or _watched == os.getpid():
        return
    if process.parent_process() is not None:
        _watched = os.getpid()
        util.Finalize(None, _leave, exitpriority=0)


def will_be_joined() -> bool:
    """Whether the exit handler of `multiprocessing` has yet to wait for a worker."""
    util, process = (sys.modules.get(f"multiprocessing.{name}") for name in ("util", "process"))
    if util is None or process is None or util.is_exiting():
        return False
    # A forked child inherits the list of workers, and `active_children` would poll them.
    workers = [one for one in process._children.copy() if one._parent_pid == os.getpid()]
    return any(not one.daemon and one.is_alive() for one in workers)


def _after_fork() -> None:
    util = sys.modules.get("multiprocessing.util")
    if util is not None:
        # A worker first drops the exit functions of its parent, and then calls this.
        util.register_after_fork(sys.modules[__name__], lambda _: watch())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
