"""Reads the variables of other libraries' frames, where Python has no public API for a question.

Most functions infer from a thread's innermost frame whether only another thread can wake that
thread. A thread whose frame is not recognized counts as running. No other module reads a frame's
variables, and this one never looks for those of fencelock's own functions.
"""

import selectors
import sys
import threading
from types import FrameType
from typing import Final

from fencelock._process._no_gil import NO_GIL

_TRIO_LONGEST_SLEEP: Final = 24 * 60 * 60
"""The seconds for which trio's loop sleeps if it has no deadline."""


def current_frames() -> dict[int, FrameType]:
    """Returns each thread's innermost frame by thread id; empty without the GIL, for safety."""
    return {} if NO_GIL else sys._current_frames()


def joined_thread(frame: FrameType) -> threading.Thread | None:
    """Returns the thread that the frame joins without a timeout."""
    if frame.f_code is not threading.Thread.join.__code__ or frame.f_locals["timeout"] is not None:
        return None
    thread: threading.Thread = frame.f_locals["self"]
    return thread


def is_waiting_on_condition(frame: FrameType) -> bool:
    """Whether the frame waits without a timeout for an event, a queue, a future or the like."""
    return frame.f_code is threading.Condition.wait.__code__ and frame.f_locals["timeout"] is None


def is_idle_loop(frame: FrameType, ports: int) -> bool:
    """Whether the frame is an asyncio or trio loop that has no timer or socket to wait for.

    An idle loop still watches its own wake-up descriptor, and `ports` descriptors of fencelock.
    """
    name, module = frame.f_code.co_name, frame.f_globals.get("__name__", "")
    if name == "select" and module == selectors.__name__:
        loop = frame.f_back
        if loop is None or loop.f_globals.get("__name__") != "asyncio.base_events":
            return False
        # Read the event loop's `timeout` variable, as the selector has converted its own copy.
        has_timer = loop.f_locals.get("timeout", 0) is not None
        return not has_timer and len(frame.f_locals["self"].get_map() or ()) <= 1 + ports
    if name == "get_events" and module == "trio._core._io_epoll":
        if frame.f_locals.get("timeout", 0) < _TRIO_LONGEST_SLEEP:
            return False
        counts = frame.f_locals["self"].statistics()
        return bool(counts.tasks_waiting_read + counts.tasks_waiting_write <= 1 + ports)
    return False


def is_in_signal_handler() -> bool:
    """Whether a signal handler is on the stack: a frame whose argument is its parent frame."""
    frame: FrameType | None = sys._getframe()
    while frame is not None and frame.f_back is not None:
        for value in list(frame.f_locals.values()):
            # Handles both `def stop(signum, frame)` and `lambda *args: ...`.
            given = value[1] if type(value) is tuple and len(value) == 2 else value
            if given is frame.f_back:
                return True
        frame = frame.f_back
    return False


def frame_self(frame: FrameType | None) -> object:
    """Returns the object whose method runs in a frame; None for other functions."""
    return None if frame is None else frame.f_locals.get("self")


def threadpool_iterator(frame: FrameType) -> object:
    """Returns the iterator that a frame of Starlette's `iterate_in_threadpool` runs."""
    return frame.f_locals.get("iterator")
