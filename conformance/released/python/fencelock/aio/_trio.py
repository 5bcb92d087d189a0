from __future__ import annotations
import contextlib
from collections.abc import Callable, Generator
from contextvars import Context
from typing import TYPE_CHECKING, Any
import trio
from fencelock.aio._body import Body
from fencelock.aio._port import running_loop
if TYPE_CHECKING:
    from fencelock import _native

class Future:
    __slots__ = ('_arrived', '_cancelled', '_failure', '_loop', '_result')

    def __init__(self, loop: Loop) -> None:
        self._loop = loop
        self._arrived = trio.Event()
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

class Unswerving(Future):
    __slots__ = ('number',)

    def __await__(self) -> Generator[Any, Any, object]:
        ...

class Loop:
    __slots__ = ('__weakref__', '_closed', '_token', 'shielded')
    unswerving = Unswerving

    def __init__(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        self._closed = False
        self.shielded: set[Unswerving] = set()

    def is_closed(self) -> bool:
        ...

    def create_future(self) -> Future:
        ...

    def call_soon(self, call: Callable[..., object], *args: object, context: Context | None=None) -> None:
        ...

    def add_reader(self, descriptor: int, call: Callable[[], object]) -> None:
        ...

    async def _read(self, descriptor: int, call: Callable[[], object]) -> None:
        ...
_loop: trio.lowlevel.RunVar[Loop | None] = trio.lowlevel.RunVar('fencelock', default=None)

def loop() -> Loop:
    ...

class ScopedBody(Body):
    __slots__ = ('_scope',)

    def __init__(self, lease: _native.Lease | None) -> None:
        """Begins the body in the running task. If a lease is given, its loss cancels the body."""
        super().__init__(None, None)
        self._scope: trio.CancelScope | None = None
        if lease is not None:
            self._watch(running_loop(), lease)
            self._scope = trio.CancelScope()
            self._scope.__enter__()

    def lost(self, _reason: str) -> None:
        ...

    def end(self, exc: BaseException | None) -> bool:
        ...
