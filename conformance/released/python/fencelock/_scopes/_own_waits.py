from __future__ import annotations
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Final
from fencelock._process import _events
from fencelock._scopes._tracking import deadlock_error, this_thread
from fencelock.errors import AcquireTimeoutError
if TYPE_CHECKING:
    from fencelock._process._leases import LockKey
WARN_AFTER: Final = 2.0
acquire_code: object = None

def has_acquired(key: LockKey) -> bool:
    ...

def refuse_behind_interrupted() -> None:
    ...

def _own_wait_advice() -> str:
    ...

@contextmanager
def explain_own_wait(key: LockKey) -> Iterator[None]:
    ...
