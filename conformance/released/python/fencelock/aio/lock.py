from __future__ import annotations
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from types import TracebackType
from typing import TYPE_CHECKING, Any, Literal, Never, ParamSpec, TypeAlias, TypeVar, get_args
from fencelock import _hints
from fencelock._no_gil import NO_GIL
from fencelock._options import DEFAULT_GROUP, Duration, optional_seconds, time_to_wait
from fencelock._scopes import Origin, Place, begin_scope, here, innermost, refuse_inner, statement
from fencelock._shared import ClientBase, LockBase, OnLost
from fencelock.aio._entering import Entering
from fencelock.aio._port import current_task, outcome
from fencelock.aio.lease import Lease
from fencelock.errors import InvalidArgumentError, WouldDeadlockError
if TYPE_CHECKING:
    from fencelock import _native
P = ParamSpec('P')
R = TypeVar('R')
OnLoss: TypeAlias = Literal['cancel', 'event']

class Lock(LockBase[Lease]):
    __slots__ = ('_on_loss',)
    _title = 'fencelock.aio.Lock'

    def __init__(self, client: ClientBase, name: str, *, ttl: Duration, renew: bool, max_hold: Duration | None, label: str, group: str=DEFAULT_GROUP, min_replicas: int, shared: bool, slots: int | None, linger: Duration | None, confirm_release: bool=True, on_lost: OnLost[Lease] | None, on_loss: OnLoss) -> None:
        """Made by `Client.lock` only."""
        if on_loss not in get_args(OnLoss):
            raise InvalidArgumentError(f'lock {name!r}: on_loss is {on_loss!r}; give "cancel" or "event"', lock=name)
        super().__init__(client, name, ttl=ttl, renew=renew, max_hold=max_hold, label=label, group=group, min_replicas=min_replicas, shared=shared, slots=slots, linger=linger, confirm_release=confirm_release, on_lost=on_lost)
        self._on_loss = on_loss

    @property
    def on_loss(self) -> OnLoss:
        ...

    def acquire(self, timeout: Duration | None=None, **refused: Never) -> Entering[Lease]:
        ...
    _take_at_once = LockBase[Lease]._take_lingering

    async def _acquire(self, limit: float | None, place: Place | None) -> Lease:
        ...

    async def try_acquire(self, within: Duration | None=None) -> Lease | None:
        ...

    def _held(self, native: _native.Lease, place: Place | None) -> Lease:
        ...
    if not TYPE_CHECKING:
        __enter__ = _hints.is_asynchronous('fencelock.aio.Lock')

    async def __aenter__(self) -> Lease:
        ...

    def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> Coroutine[Any, Any, None]:
        ...

    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]]) -> Callable[P, Coroutine[Any, Any, R]]:
        ...
Lock._acquire.__qualname__ = Lock.acquire.__qualname__
