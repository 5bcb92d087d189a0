from __future__ import annotations
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final
from weakref import ref
from fencelock import _events, _hints, _options
from fencelock._scopes import begin_scope, end_scope, here
from fencelock._shared import LeaseBase
from fencelock.aio._body import Body
from fencelock.aio._port import current_task, leave_at_once, outcome, unswerving, watch
from fencelock.errors import FencelockError, LockLostError, LossReason, NotHeldError
from fencelock.lease import note_loss
if TYPE_CHECKING:
    from fencelock import _native
    from fencelock.aio.lock import Lock
RELEASE_LIMIT: Final = 1.0

class Lease(LeaseBase):
    __slots__ = ('_bodies', '_cancels')
    _title = 'fencelock.aio.Lease'

    def __init__(self, native: _native.Lease, lock: Lock) -> None:
        """Made by `Lock.acquire` only."""
        LeaseBase.__init__(self, native, lock)
        self._cancels = lock._on_loss == 'cancel'
        self._bodies: list[Body] = []

    async def renew(self) -> None:
        ...

    async def release(self) -> None:
        ...

    async def wait_lost(self) -> LossReason | None:
        ...

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        ...

    def _begin_body(self, task: Any) -> None:
        ...
    if not TYPE_CHECKING:
        __enter__ = _hints.is_asynchronous('fencelock.aio.Lease')

    async def __aenter__(self) -> Lease:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...
