"""The limits of one acquire, and the error at their end."""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections.abc import Callable
from decimal import Decimal
from numbers import Real
from typing import TYPE_CHECKING


class Timeout(TimeoutError):
    """The lock could not be acquired in time."""

    def __init__(self, lock_file: str) -> None:
        super().__init__(f"the file lock {lock_file!r} is taken")
        self.lock_file = lock_file

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.lock_file,), self.__dict__


if not TYPE_CHECKING:
    # Programs that catch filelock's own class must catch ours.
    with contextlib.suppress(ImportError):
        from filelock import Timeout


def number(value: object, what: str) -> float:
    """Returns a time in seconds, and refuses other values with filelock's kinds of errors."""
    if isinstance(value, bool) or not isinstance(value, (Real, Decimal)):
        raise TypeError(f"{what} must be a number of seconds, not {type(value).__name__}")
    try:
        return float(value)
    except OverflowError:
        raise ValueError(f"{what} is too large; give a number of seconds") from None


def interval(value: object, what: str = "poll_interval") -> float:
    """Returns a finite time of 0 or more."""
    seconds = number(value, what)
    if not 0 <= seconds < math.inf:
        raise ValueError(f"{what} must be finite and non-negative, not {value!r}")
    return seconds


def flag(value: object) -> bool:
    """Returns the value of `blocking`."""
    if not isinstance(value, bool):
        raise TypeError(f"blocking must be a bool, not {type(value).__name__}")
    return value


class Wait:
    """One acquire. Its time limit counts for the queue and for the system's lock together."""

    def __init__(
        self,
        lock_file: str,
        timeout: float,
        poll_interval: float,
        cancel_check: Callable[[], bool] | None,
    ) -> None:
        if math.isnan(timeout):
            raise ValueError("timeout must be a number of seconds, not nan")
        self._lock_file = lock_file
        self._end = math.inf if timeout < 0 else time.monotonic() + timeout
        self._poll_interval = min(poll_interval, threading.TIMEOUT_MAX)
        self._cancel_check = cancel_check

    def is_endless(self) -> bool:
        """Whether the wait has no time limit."""
        return self._end == math.inf

    def pause(self) -> float:
        """Returns the seconds before the next look at something that can't notify us."""
        return max(0, min(self._poll_interval, self._end - time.monotonic()))

    def in_queue(self) -> float | None:
        """Returns the longest stay in the queue, in seconds; None: no limit."""
        if self._cancel_check is not None:
            return self.pause()
        return None if self.is_endless() else max(0, self._end - time.monotonic())

    def check(self) -> None:
        """Ends the wait if its time is over, or if the caller has cancelled it.

        Raises:
            Timeout: The wait is over.
        """
        if time.monotonic() >= self._end or (self._cancel_check and self._cancel_check()):
            raise Timeout(self._lock_file) from None
