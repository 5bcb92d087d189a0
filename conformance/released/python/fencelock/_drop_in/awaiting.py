from __future__ import annotations
import math
from asyncio import CancelledError
from contextlib import suppress
from time import monotonic
from typing import TYPE_CHECKING, Any, Literal, Self
from fencelock._drop_in import holdings
from fencelock._drop_in.base import SHORT_WAIT, Base, remaining
from fencelock.aio._port import outcome, unswerving
from fencelock.aio.client import Client
from fencelock.aio.lease import Lease
from fencelock.aio.lock import Lock
from fencelock.client import Inspection
from fencelock.errors import AcquireTimeoutError, FencelockError, UnavailableError
if TYPE_CHECKING:
    from redis.asyncio.lock import Lock as Theirs
else:
    Theirs = object

class Awaiting(Base[Client], Theirs):
    _kind = Client

    async def acquire(self, blocking: bool | None=None, blocking_timeout: float | None=None, token: str | bytes | None=None, *, sleep: float | None=None) -> bool:
        ...

    async def _lengthen(self, lease: Lease, key: str, ttl: float) -> None:
        ...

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

    async def _renew(self, token: str, time: float) -> Literal[True]:
        ...

    async def _inspect(self) -> Inspection:
        ...

    async def _call(self, begin: Any, *args: object) -> object:
        ...

async def _acquired(lock: Lock, queued: Lock, limit: float | None) -> Lease | None:
    ...
