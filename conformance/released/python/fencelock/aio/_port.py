from __future__ import annotations
import asyncio
import contextvars
import sys
from collections.abc import Callable
from typing import Any, ParamSpec, TypeAlias, cast
from weakref import ref
from fencelock import _events, _forks, _native
from fencelock._outcomes import Awaited, Begin, Outcomes
from fencelock._scopes import trio_task
from fencelock.aio import _proactor
from fencelock.errors import FencelockError, UnsupportedError
P = ParamSpec('P')
Future: TypeAlias = 'asyncio.Future[Any]'
Waiting: TypeAlias = dict[int, Awaited]

class Unswerving(asyncio.Future[Any]):
    number: int | None = None
    refused = False
    successor: Unswerving | None = None

    def cancel(self, msg: object=None) -> bool:
        ...

def running_loop() -> asyncio.AbstractEventLoop:
    ...

def current_task() -> object:
    ...

class Port(Outcomes[Awaited]):
    __slots__ = ('loop', 'unswerving')

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self.loop = ref(loop)
        self.unswerving: type[Unswerving] = getattr(loop, 'unswerving', Unswerving)
        try:
            loop.add_reader(self.native.fileno(), self.deliver)
        except NotImplementedError:
            if _proactor.add_reader(loop, self.native.fileno(), self.deliver):
                return
            raise UnsupportedError(f"the event loop {type(loop).__name__} can't watch descriptors (add_reader); use asyncio's SelectorEventLoop or uvloop") from None

    def expect(self, number: int, future: Future) -> None:
        ...

class _Watch:
    __slots__ = ('_context', '_loop', '_operation', '_told')

    def __init__(self, loop: asyncio.AbstractEventLoop, told: Callable[[str], object]) -> None:
        self._loop = ref(loop)
        self._context = contextvars.copy_context()
        self._told = told
        self._operation: _native.Operation | None = None

    def begin(self, port: Port, lease: _native.Lease) -> None:
        ...

    def done(self) -> bool:
        ...

    def set_result(self, reason: str | None) -> None:
        ...

    def set_exception(self, failure: BaseException) -> None:
        ...

def watch(lease: _native.Lease, told: Callable[[str], object]) -> None:
    ...

def _give_up(number: int, operation: object, future: Future) -> None:
    ...

async def outcome(begin: Begin[P], *args: P.args, **kwargs: P.kwargs) -> Any:
    ...

async def unswerving(begin: Begin[P], *args: P.args, **kwargs: P.kwargs) -> None:
    ...

async def _behind_shield(first: Unswerving, successor: Unswerving) -> None:
    ...

def _note_failure(cancelled: asyncio.CancelledError, future: Future) -> None:
    ...

def leave_at_once(lease: _native.Lease) -> bool:
    ...
_ports: dict[int, ref[Port]] = {}

def _find(loop: asyncio.AbstractEventLoop) -> Port | None:
    ...

def here(loop: asyncio.AbstractEventLoop) -> Port:
    ...
_forks.after_fork(_ports.clear)
