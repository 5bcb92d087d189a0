"""The timeout of a `FileLock` acquire: its validation, its deadline and its error."""

import contextlib
import math
import threading
import time
from collections.abc import Callable
from decimal import Decimal
from numbers import Real
from typing import TYPE_CHECKING

from fencelock._process._greenlets import SHORTEST_TIMER


class Timeout(TimeoutError):
    """The lock could not be acquired in time."""

    def __init__(self, lock_file: str) -> None:
        super().__init__(f"The file lock '{lock_file}' could not be acquired.")
        self.lock_file = lock_file

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.lock_file,), self.__dict__


if not TYPE_CHECKING:
    # Use filelock's own class if it is installed, so that existing `except` clauses still match.
    with contextlib.suppress(ImportError):
        from filelock import Timeout


def to_seconds(value: object, what: str) -> float:
    """Converts a number of seconds to float. Raises the same exception types as filelock."""
    if isinstance(value, bool) or not isinstance(value, (Real, Decimal)):
        raise TypeError(f"{what} must be a number of seconds, not {type(value).__name__}")
    try:
        return float(value)
    except OverflowError:
        raise ValueError(f"{what} is too large to be a number of seconds: {value!r}") from None


def to_interval(value: object, what: str = "poll_interval") -> float:
    """Like `to_seconds`, but also requires a finite value of 0 or more."""
    seconds = to_seconds(value, what)
    if not 0 <= seconds < math.inf:
        raise ValueError(f"{what} must be finite and non-negative, not {value!r}")
    return seconds


def check_blocking(value: object) -> bool:
    """Validates the argument `blocking`."""
    if not isinstance(value, bool):
        raise TypeError(f"blocking must be a bool, not {type(value).__name__}")
    return value


class Deadline:
    """The deadline of one acquire, which covers both the queue and the file lock."""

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
        self._expires_at = math.inf if timeout < 0 else time.monotonic() + timeout
        self.poll_interval = min(poll_interval, threading.TIMEOUT_MAX)
        self._cancel_check = cancel_check

    def is_unbounded(self) -> bool:
        """Whether the wait has no time limit."""
        return self._expires_at == math.inf

    def poll_delay(self) -> float:
        """Returns how many seconds to sleep before polling again."""
        remaining = self._expires_at - time.monotonic()
        return min(self.poll_interval, max(remaining, SHORTEST_TIMER)) if remaining > 0 else 0

    def queue_timeout(self) -> float | None:
        """Returns the timeout of the next wait in the queue, in seconds; None for no limit."""
        if self._cancel_check is not None:
            return self.poll_delay()
        return None if self.is_unbounded() else max(0, self._expires_at - time.monotonic())

    def check(self) -> None:
        """Raises if the deadline has passed or `cancel_check` returns True.

        Raises:
            Timeout: The wait must end.
        """
        if time.monotonic() >= self._expires_at or (self._cancel_check and self._cancel_check()):
            raise Timeout(self._lock_file) from None
