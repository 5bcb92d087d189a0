from __future__ import annotations
from collections.abc import Coroutine, Generator
from types import TracebackType
from typing import TYPE_CHECKING, Any, Generic, NoReturn, Protocol, Self, TypeVar
from fencelock._arguments import _hints

class AsyncContext(Protocol):

    async def __aenter__(self) -> Self:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None, /) -> None:
        ...
ContextT = TypeVar('ContextT', bound=AsyncContext)

class Entering(Coroutine[Any, Any, ContextT], Generic[ContextT]):
    __slots__ = ('_coroutine', '_result')

    def __init__(self, coroutine: Coroutine[Any, Any, ContextT]) -> None:
        """Wraps `coroutine` without starting it."""
        self._coroutine = coroutine
        self._result: ContextT | None = None
    if not TYPE_CHECKING:
        __enter__ = _hints.async_only('a call of fencelock.aio')

        def __getattr__(self, name: str) -> NoReturn:
            ...

    def __repr__(self) -> str:
        ...

    def __await__(self) -> Generator[Any, Any, ContextT]:
        ...

    def send(self, value: Any) -> Any:
        ...

    def throw(self, *raised: Any) -> Any:
        ...

    def close(self) -> None:
        ...

    async def __aenter__(self) -> ContextT:
        ...

    async def __aexit__(self, exc_type: type[BaseException] | None, exc: BaseException | None, traceback: TracebackType | None) -> None:
        ...
