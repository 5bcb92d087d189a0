from __future__ import annotations
from collections.abc import Callable
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, Final, cast
from fencelock._process._events import log_extra, logger
from fencelock._scopes._tracking import deadlock_error
from fencelock.errors import FencelockError
if TYPE_CHECKING:
    from fencelock._api._base import LockBase
    from fencelock._scopes._holds import Hold
    from fencelock.client import Client, Inspection
STALL_TIME: Final = 10.0
STALL_SHARE: Final = 0.8
SHORT_TIMEOUT: Final = 1.0
LOOKUP_INTERVAL: Final = 1.0
_KEEP_ORDER: Final = 'take locks and rows in the same order everywhere'

def _inspect(lock: LockBase[Any]) -> Inspection:
    ...

def _is_wanted(hold: Hold) -> bool:
    ...

class StallWatch:

    def __init__(self, lock: LockBase[Any], limit: float | None, awaited: Callable[[], int | None], list_holds: Callable[[], list[Hold]], *, fails_on_stall: bool) -> None:
        """`awaited` asks the engine for the position of the lock that the call waits for now."""
        self._locks, self._list_holds = ((lock, *lock._others), list_holds)
        self._awaited = awaited
        self._has_timeout, self._fails_on_stall = (limit is not None, fails_on_stall)
        self._stall_time = STALL_TIME if limit is None else min(STALL_TIME, STALL_SHARE * limit)
        self.interval = min(LOOKUP_INTERVAL, self._stall_time / 4)
        self._has_warned = False
        self._holders: set[tuple[int, str, int | None]] | None = None
        self._since = 0.0

    def check(self) -> float:
        ...

    def _note_holders(self, position: int, inspection: Inspection, asked_at: float) -> float:
        ...

    def _handle_stall(self, lock: LockBase[Any], inspection: Inspection, seconds: float) -> None:
        ...

    def _has_released_in_vain(self, holds: list[Hold], seconds: float) -> bool:
        ...
