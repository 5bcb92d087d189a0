from __future__ import annotations
import asyncio
from typing import TYPE_CHECKING, Any, Literal, Self
from fencelock._drop_in import base, holdings
from fencelock._drop_in.base import ADD, CHECK, RELEASE, REPLACE, SET, DropInBase
from fencelock._process._clients import has_cut_off
from fencelock.aio._port import run_operation
from fencelock.aio.client import Client
from fencelock.client import Inspection
from fencelock.errors import AcquireTimeoutError, FencelockError
if TYPE_CHECKING:
    from redis.asyncio.lock import Lock as LibraryLock
else:
    LibraryLock = object

class AsyncDropIn(DropInBase[Client], LibraryLock):
    _client_class = Client
    _lock_module = '.asyncio.lock'

    async def acquire(self, blocking: bool | None=None, blocking_timeout: float | None=None, token: str | bytes | None=None, *, sleep: float | None=None) -> bool:
        ...
    if TYPE_CHECKING:

        async def __aenter__(self) -> Self:
            ...

    async def locked(self) -> bool:
        ...

    async def owned(self) -> bool:
        ...

    async def do_release(self, expected_token: str | bytes) -> None:
        ...

    async def do_extend(self, additional_time: float, replace_ttl: bool) -> Literal[True]:
        ...

    async def do_reacquire(self) -> Literal[True]:
        ...

    async def _check_keys_unchanged(self, method: str) -> None:
        ...

    async def _failure(self, error: FencelockError) -> Exception:
        ...

    async def _inspect(self) -> Inspection:
        ...

    async def _run_action(self, token: object, action: int, time: float=0) -> float | None:
        ...

    async def _call_engine(self, begin: Any, *args: object) -> float | None:
        ...
