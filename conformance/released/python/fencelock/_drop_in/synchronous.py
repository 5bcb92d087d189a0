from __future__ import annotations
import threading
from typing import TYPE_CHECKING, Any, Literal, Self
from fencelock._drop_in import base, holdings
from fencelock._drop_in.base import ADD, CHECK, RELEASE, REPLACE, SET, DropInBase
from fencelock._process import _greenlets
from fencelock._process._clients import has_cut_off
from fencelock.client import Client, Inspection
from fencelock.errors import AcquireTimeoutError, FencelockError
if TYPE_CHECKING:
    from redis.lock import Lock as LibraryLock
else:
    LibraryLock = object

class SyncDropIn(DropInBase[Client], LibraryLock):
    _client_class = Client
    _lock_module = '.lock'

    def acquire(self, sleep: float | None=None, blocking: bool | None=None, blocking_timeout: float | None=None, token: str | None=None) -> bool:
        ...
    if TYPE_CHECKING:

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

    def _check_keys_unchanged(self, method: str) -> None:
        ...

    def _failure(self, error: FencelockError) -> Exception:
        ...

    def _inspect(self) -> Inspection:
        ...

    def _run_action(self, token: object, action: int, time: float=0) -> float | None:
        ...

    def _call_engine(self, run: Any, begin: Any, *args: object) -> float | None:
        ...
