from __future__ import annotations
import asyncio
import contextvars
import sys
from collections.abc import Callable
from functools import partial
from typing import Any, TypeAlias, cast
from weakref import ref
from fencelock import _native
from fencelock._process import _events, _forks
from fencelock._process._completions import BeginOperation, CompletionQueue, Receiver, Ts
from fencelock._scopes._tracking import trio_task
from fencelock.aio import _proactor
from fencelock.errors import UnsupportedError
Future: TypeAlias = 'asyncio.Future[Any]'
Receivers: TypeAlias = dict[int, Receiver]

class UncancellableFuture(asyncio.Future[Any]):
    operation_id: int | None = None
    ignored_cancel = False
    successor: UncancellableFuture | None = None

    def cancel(self, msg: object=None) -> bool:
        ...

def running_loop() -> asyncio.AbstractEventLoop:
    ...

def current_task() -> object:
    ...

class Port(CompletionQueue[Receiver]):
    __slots__ = ('loop', 'uncancellable_future')

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self.loop = ref(loop)
        self.uncancellable_future: type[UncancellableFuture] = getattr(loop, 'uncancellable_future', UncancellableFuture)
        try:
            loop.add_reader(self.native.fileno(), self._handle_readable)
        except NotImplementedError:
            if _proactor.add_reader(loop, self.native.fileno(), self._handle_readable):
                return
            raise UnsupportedError(f"the event loop {type(loop).__name__} can't watch descriptors (add_reader); use asyncio's SelectorEventLoop or uvloop") from None

    def _handle_readable(self) -> None:
        ...

    def register(self, operation_id: int, future: Future) -> None:
        ...

class _LossCallback:
    __slots__ = ('_callback', '_context', '_loop', '_operation')

    def __init__(self, loop: asyncio.AbstractEventLoop, callback: Callable[[str], object]) -> None:
        self._loop = ref(loop)
        self._context = contextvars.copy_context()
        self._callback = callback
        self._operation: _native.Operation | None = None

    def begin(self, port: Port, lease: _native.Lease) -> None:
        ...

    def done(self) -> bool:
        ...

    def set_result(self, reason: str | None) -> None:
        ...

    def set_exception(self, failure: BaseException) -> None:
        ...

def call_on_loss(lease: _native.Lease, callback: Callable[[str], object]) -> None:
    ...

def _cancel_operation(operation_id: int, operation: object, future: Future) -> None:
    ...

async def run_operation(begin: BeginOperation[*Ts,], *args: *Ts, on_future: Callable[[Future], object] | None=None) -> Any:
    ...

async def run_uncancellable(begin: BeginOperation[*Ts,], *args: *Ts) -> None:
    ...

async def _wait_shielded(original: UncancellableFuture, successor: UncancellableFuture) -> None:
    ...

def _add_failure_note(cancelled: asyncio.CancelledError, future: Future) -> None:
    ...

def release_without_waiting(lease: _native.Lease) -> bool:
    ...
_ports: dict[ref[asyncio.AbstractEventLoop], ref[Port]] = {}

def _find_port(loop: asyncio.AbstractEventLoop) -> Port | None:
    ...

def active_loops() -> list[asyncio.AbstractEventLoop]:
    ...

def count_operations(loop: asyncio.AbstractEventLoop) -> int:
    ...

def get_port(loop: asyncio.AbstractEventLoop) -> Port:
    ...
_forks.after_fork(_ports.clear)
