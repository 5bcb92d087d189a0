from __future__ import annotations
from collections.abc import Callable
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final
from weakref import ref
from fencelock._api._base import LeaseBase
from fencelock._arguments import _hints, _options
from fencelock._arguments._options import Duration, optional_seconds
from fencelock._scopes._tracking import begin_scope, current_caller
from fencelock.aio._cancel_on_loss import CancelOnLoss
from fencelock.aio._port import call_on_loss, current_task, release_without_waiting, run_operation, run_uncancellable
from fencelock.errors import FencelockError, LockLostError, LossReason, NotHeldError
from fencelock.lease import log_unconfirmed_release, note_loss
if TYPE_CHECKING:
    from fencelock import _native
    from fencelock.aio.lock import Lock
RELEASE_LIMIT: Final = 1.0

class Lease(LeaseBase):
    __slots__ = ('_cancellers',)
    _display_name = 'fencelock.aio.Lease'
    _lock: Lock

    def __init__(self, native: _native.Lease, lock: Lock) -> None:
        """Not for direct use: call `Lock.acquire`."""
        LeaseBase.__init__(self, native, lock)
        self._cancellers: list[CancelOnLoss] = []

    async def renew(self) -> None:
        ...

    async def release(self) -> None:
        ...

    async def detach(self, keep: Duration | None=None) -> str:
        ...

    async def wait_lost(self) -> LossReason | None:
        ...

    def on_lost(self, callback: Callable[[Lease], object]) -> None:
        ...

    def _cancel_block_on_loss(self, task: Any) -> None:
        ...
    if not TYPE_CHECKING:
        __enter__ = _hints.async_only('fencelock.aio.Lease')

    async def __aenter__(self) -> Lease:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...
