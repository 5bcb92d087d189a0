from __future__ import annotations
import contextlib
from collections.abc import Awaitable, Callable, Generator
from contextvars import Context
from typing import TYPE_CHECKING, Any
import trio
from fencelock.aio._cancel_on_loss import CancelOnLoss
from fencelock.aio._port import running_loop
if TYPE_CHECKING:
    from fencelock import _native

class Future:
    __slots__ = ('_cancelled', '_completed', '_failure', '_loop', '_result')

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._completed = trio.Event()
        self._cancelled = False
        self._failure: BaseException | None = None
        self._result: object = None

    def get_loop(self) -> Loop:
        ...

    def done(self) -> bool:
        ...

    def cancelled(self) -> bool:
        ...

    def exception(self) -> BaseException | None:
        ...

    def result(self) -> object:
        ...

    def set_result(self, result: object) -> None:
        ...

    def set_exception(self, failure: BaseException) -> None:
        ...

    def cancel(self) -> None:
        ...

    def __await__(self) -> Generator[Any, Any, object]:
        ...

class UncancellableFuture(Future):
    __slots__ = ('operation_id',)

    def __await__(self) -> Generator[Any, Any, object]:
        ...

class Loop:
    __slots__ = ('__weakref__', '_closed', '_token', 'shielded')
    uncancellable_future = UncancellableFuture

    def __init__(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        self._closed = False
        self.shielded: set[UncancellableFuture] = set()

    def is_closed(self) -> bool:
        ...

    def is_running(self) -> bool:
        ...

    def run_from_thread(self, function: Callable[[], Awaitable[object]]) -> object:
        ...

    def create_future(self) -> Future:
        ...

    def call_soon(self, call: Callable[..., object], *args: object, context: Context | None=None) -> None:
        ...
    call_soon_threadsafe = call_soon

    def add_reader(self, descriptor: int, call: Callable[[], object]) -> None:
        ...

    async def _read(self, descriptor: int, call: Callable[[], object]) -> None:
        ...
_loop: trio.lowlevel.RunVar[Loop | None] = trio.lowlevel.RunVar('fencelock', default=None)

def loop() -> Loop:
    ...

class TrioCancelOnLoss(CancelOnLoss):
    __slots__ = ('_scope',)

    def __init__(self, lease: _native.Lease | None) -> None:
        """If `lease` is given, opens a cancel scope that the loss of the lease cancels."""
        super().__init__(None, None)
        self._scope: trio.CancelScope | None = None
        if lease is not None:
            self._watch(running_loop(), lease)
            self._scope = trio.CancelScope()
            self._scope.__enter__()

    def cancel_block(self, _reason: str) -> None:
        ...

    def end(self, exc: BaseException | None) -> bool:
        ...
