from __future__ import annotations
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

    def __init__(self, lock_file: str) -> None:
        super().__init__(f"The file lock '{lock_file}' could not be acquired.")
        self.lock_file = lock_file

    def __reduce__(self) -> tuple[object, ...]:
        ...
if not TYPE_CHECKING:
    with contextlib.suppress(ImportError):
        from filelock import Timeout

def to_seconds(value: object, what: str) -> float:
    ...

def to_interval(value: object, what: str='poll_interval') -> float:
    ...

def check_blocking(value: object) -> bool:
    ...

class Deadline:

    def __init__(self, lock_file: str, timeout: float, poll_interval: float, cancel_check: Callable[[], bool] | None) -> None:
        if math.isnan(timeout):
            raise ValueError('timeout must be a number of seconds, not nan')
        self._lock_file = lock_file
        self._expires_at = math.inf if timeout < 0 else time.monotonic() + timeout
        self._poll_interval = min(poll_interval, threading.TIMEOUT_MAX)
        self._cancel_check = cancel_check

    def is_unbounded(self) -> bool:
        ...

    def poll_delay(self) -> float:
        ...

    def queue_timeout(self) -> float | None:
        ...

    def check(self) -> None:
        ...
