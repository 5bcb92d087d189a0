"""Reads the variables of other libraries' frames, where Python has no public API for a question.

No other module reads a frame's variables, and this one never looks for those of fencelock's own
functions.
"""

import sys
from types import FrameType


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
