from __future__ import annotations
import math
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, Literal, Self
from fencelock import _green
from fencelock._drop_in import holdings
from fencelock._drop_in.base import SHORT_WAIT, Base, remaining
from fencelock.client import Client, Inspection
from fencelock.errors import AcquireTimeoutError, FencelockError, UnavailableError
from fencelock.lease import Lease
from fencelock.lock import Lock
if TYPE_CHECKING:
    from redis.lock import Lock as Theirs
else:
    Theirs = object

class Blocking(Base[Client], Theirs):
    _kind = Client

    def acquire(self, sleep: float | None=None, blocking: bool | None=None, blocking_timeout: float | None=None, token: str | None=None) -> bool:
        ...

    def _lengthen(self, lease: Lease, key: str, ttl: float) -> None:
        ...

    def __enter__(self) -> Self:
        ...

    def locked(self) -> bool:
        ...

    def owned(self) -> bool:
        ...

    def do_release(self, expected_token: str | bytes) -> None:
        ...

    def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        ...

    def do_reacquire(self) -> Literal[True]:
        ...

    def _renew(self, token: str, time: float) -> Literal[True]:
        ...

    def _inspect(self) -> Inspection:
        ...

    def _call(self, run: Any, begin: Any, *args: object) -> object:
        ...

def _acquired(lock: Lock, queued: Lock, limit: float | None) -> Lease | None:
    ...
