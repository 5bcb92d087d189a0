from __future__ import annotations
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final, Literal, Never, ParamSpec, TypeAlias, TypeVar, get_args
from fencelock._api._base import ClientBase, LockBase, OnLost
from fencelock._arguments import _hints
from fencelock._arguments._deferred import refuse_deferred_work
from fencelock._arguments._options import Duration, optional_seconds, timeout_seconds
from fencelock._arguments._templates import warn_if_template
from fencelock._process._no_gil import NO_GIL
from fencelock._scopes._commits import CommitGuard
from fencelock._scopes._entries import FrameInfo, find_with_frame
from fencelock._scopes._tracking import CallerId, begin_scope, check_not_nested, current_caller, this_thread
from fencelock.aio import _unbounded
from fencelock.aio._entering import Entering
from fencelock.aio._port import current_task, run_operation
from fencelock.aio.lease import Lease
from fencelock.errors import InvalidArgumentError, WouldDeadlockError
if TYPE_CHECKING:
    from fencelock import _native
P = ParamSpec('P')
R = TypeVar('R')
OnLoss: TypeAlias = Literal['cancel', 'event']
_ON_LOSS_VALUES: Final = get_args(OnLoss)

def check_on_loss(on_loss: OnLoss, name: str) -> OnLoss:
    ...

class Lock(LockBase[Lease]):
    __slots__ = ('_on_loss',)
    _display_name = 'fencelock.aio.Lock'

    def __init__(self, client: ClientBase, name: str, *, on_lost: OnLost[Lease] | None, on_loss: OnLoss, **options: object) -> None:
        """Not for direct use: call `Client.lock`."""
        self._on_loss = check_on_loss(on_loss, name)
        super().__init__(client, name, on_lost=on_lost, **options)

    @property
    def on_loss(self) -> OnLoss:
        ...

    def acquire(self, timeout: Duration | None=None, **refused: Never) -> Entering[Lease]:
        ...
    _take_fast = LockBase[Lease]._take_lingering

    async def _acquire(self, limit: float | None, caller_id: CallerId | None) -> Lease:
        ...

    async def try_acquire(self, within: Duration | None=None) -> Lease | None:
        ...

    def _wrap_lease(self, native: _native.Lease, caller_id: CallerId | None) -> Lease:
        ...
    if not TYPE_CHECKING:
        __enter__ = _hints.async_only('fencelock.aio.Lock')

    async def __aenter__(self) -> Lease:
        ...

    def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> Coroutine[Any, Any, None]:
        ...

    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]]) -> Callable[P, Coroutine[Any, Any, R]]:
        ...
Lock._acquire.__qualname__ = Lock.acquire.__qualname__
