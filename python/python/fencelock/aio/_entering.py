"""The return type of calls that work with both `await` and `async with`."""

from collections.abc import Coroutine, Generator
from types import TracebackType
from typing import TYPE_CHECKING, Any, NoReturn, Protocol, Self

from fencelock._arguments import _hints


class AsyncContext(Protocol):
    """An asynchronous context manager whose `__aenter__` returns itself."""

    async def __aenter__(self) -> Self:
        """Enters the context."""

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
        /,
    ) -> None:
        """Exits the context."""


class Entering[ContextT: AsyncContext](Coroutine[Any, Any, ContextT]):
    """Wraps a coroutine: `await` returns its result, and `async with` enters that result.

    It is a coroutine, so `asyncio.create_task` and similar functions take it.
    """

    __slots__ = ("_coroutine", "_result")

    def __init__(self, coroutine: Coroutine[Any, Any, ContextT]) -> None:
        """Wraps `coroutine` without starting it."""
        self._coroutine = coroutine
        self._result: ContextT | None = None

    if not TYPE_CHECKING:  # Type checkers should report the attribute as missing.
        __exit__ = _hints.async_only("a call of fencelock.aio")

        def __getattr__(self, name: str) -> NoReturn:
            """Raises an error that points out the missing `await`.

            Raises:
                AttributeError: Always.
            """
            raise AttributeError(
                f"{name!r} belongs to the result of this call; await it, or use `async with`",
                name=name,
                obj=self,
            )

    def __repr__(self) -> str:
        """Shows the function that was called."""
        called = getattr(self._coroutine, "__qualname__", "a call")
        return f"<{called}, to be awaited>"

    def __await__(self) -> Generator[Any, Any, ContextT]:
        """Waits for the result."""
        return self._coroutine.__await__()

    def send(self, value: Any) -> Any:  # noqa: ANN401 -- as in Coroutine
        """Resumes the coroutine."""
        return self._coroutine.send(value)

    def throw(self, *raised: Any) -> Any:  # noqa: ANN401 -- as in Coroutine
        """Resumes the coroutine with an exception."""
        return self._coroutine.throw(*raised)

    def close(self) -> None:
        """Closes the coroutine."""
        self._coroutine.close()

    async def __aenter__(self) -> ContextT:
        """Waits for the result, and enters it."""
        self._result = await self._coroutine
        return await self._result.__aenter__()

    async def __aexit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        """Exits the context manager that the coroutine returned."""
        if self._result is not None:
            await self._result.__aexit__(exc_type, exc, traceback)
