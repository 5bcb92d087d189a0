"""Keeps the lock of a decorated function until the streaming response that it returns has closed.

Django, Flask and Starlette run such a response's generator after the function has returned.
"""

from __future__ import annotations

import sys
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator, Iterator
from contextlib import aclosing, contextmanager, suppress
from contextvars import ContextVar, Token
from types import AsyncGeneratorType, GeneratorType
from typing import TYPE_CHECKING, Any, Final, cast
from weakref import ref

from fencelock._arguments._deferred import has_kind, is_flask_stream
from fencelock._process._frames import threadpool_iterator
from fencelock._scopes._tracking import end_scope
from fencelock._transactions import _kept
from fencelock.errors import NotHeldError

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase, LockBase


_END: Final = object()

returned: ContextVar[tuple[ref[_Stream], ...]] = ContextVar("fencelock_streams", default=())
"""The streams that decorated calls have returned in this context, or that are running in it."""


class _Stream:
    """Owns the lease of a streaming response.

    Collecting this object releases the lease, as middleware may drop a response without closing it.
    """

    def __init__(self, lease: LeaseBase, current: ContextVar[Any] | None) -> None:
        self.lease = lease
        self._current = current
        self.is_open = True
        self._is_in_step = False
        self._has_passed_lock_on = False

    def end(self) -> None:
        """Releases the lease without waiting, as the caller may be an event loop or a finalizer."""
        if self.is_open:
            self.is_open = False
            with suppress(NotHeldError):
                _kept.give_back([self.lease])

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if not is_finalizing():
            self.end()

    def make_way(self) -> None:
        """Releases the lease, because the stream's caller is about to acquire the same lock.

        If that acquire comes from the response's generator, the stream may continue under the new
        lease. Otherwise its next chunk raises `NotHeldError`.
        """
        self._has_passed_lock_on = self._is_in_step
        self.end()

    def _check(self) -> None:
        """Lets the generator begin its next chunk only under the lock."""
        if self.is_open:
            self.lease.check()
        elif not self._has_passed_lock_on:
            raise NotHeldError(
                f"lock {self.lease.name!r}: the streaming response has given it up, as its caller "
                "has asked for it again; read or close the response first",
                lock=self.lease.name,
            )

    @contextmanager
    def _step(self, *, is_last: bool = False) -> Iterator[None]:
        """Surrounds the generator's work on one chunk, or its cleanup, which is the last step."""
        tokens: list[Token[Any]] = [returned.set((*returned.get(), ref(self)))]
        if self._current is not None:
            tokens.append(self._current.set(self.lease))
        self._is_in_step = True
        try:
            yield
        finally:
            self._is_in_step = False
            # The garbage collector may close the generator in another context.
            with suppress(ValueError):
                for token in tokens:
                    token.var.reset(token)
            if is_last:
                self.end()

    def chunks(self, content: Generator[object]) -> Generator[object]:
        try:
            while True:
                self._check()
                with self._step():
                    chunk = next(content, _END)
                if chunk is _END:
                    return
                yield chunk
        finally:
            with self._step(is_last=True):
                content.close()

    async def chunks_async(self, content: AsyncGenerator[object]) -> AsyncGenerator[object]:
        try:
            while True:
                self._check()
                with self._step():
                    chunk = await anext(content, _END)
                if chunk is _END:
                    return
                yield chunk
        finally:
            with self._step(is_last=True):
                await content.aclose()


def make_way(lock: LockBase[Any]) -> None:
    """Releases `lock` in the caller's own open streams, for which its acquire would wait forever.

    This happens when a response's generator acquires the same lock, and when Django's test client
    leaves a response unread before the next request.
    """
    keys = {one._key for one in (lock, *lock._others)}
    for stream in _open_streams():
        if stream.lease._lock._key in keys:
            stream.make_way()
    returned.set(tuple(map(ref, _open_streams())))


def _open_streams() -> list[_Stream]:
    streams = (weak() for weak in returned.get())
    return [stream for stream in streams if stream is not None and stream.is_open]


def hold_for_response(
    result: object, lease: LeaseBase, current: ContextVar[Any] | None = None
) -> None:
    """If a function's result streams a generator, takes the release over from the lease's scope.

    `current` is the variable behind `current_lease()`, which is set while the generator runs.
    """
    # A view of Flask may return its response with a status or headers.
    response: Any = result[0] if type(result) is tuple and result else result
    if _is_instance(response, "werkzeug.wrappers", "Response"):
        if _has_work_left(content := response.response) and lease.is_held():
            stream = _take_over(lease, current)
            response.response = stream.chunks(content)
            response.call_on_close(content.close)
            response.call_on_close(stream.end)
    elif _is_instance(response, "django.http", "StreamingHttpResponse"):
        is_file = getattr(response, "file_to_stream", None) is not None
        if not is_file and _has_work_left(response._iterator) and lease.is_held():
            stream = _take_over(lease, current)
            chunks = stream.chunks_async if response.is_async else stream.chunks
            response.streaming_content = body = chunks(response._iterator)
            if isinstance(body, GeneratorType):
                # Close our wrapper first. Django would start with the program's generator, whose
                # cleanup would then run outside `_Stream._step`.
                response._resource_closers.insert(0, body.close)
            response._resource_closers.append(stream.end)
    elif _is_instance(response, "starlette.responses", "StreamingResponse"):
        if _has_work_left(response.body_iterator) and lease.is_held():
            _hold_in_starlette(response, _take_over(lease, current))


def hold_for_result[T](
    function: Callable[..., object],
    result: T,
    lease: LeaseBase,
    current: ContextVar[Any] | None = None,
) -> T:
    """Like `hold_for_response`, but also handles a plain generator that a Flask view returns.

    Returns what the decorator returns in place of `result`.
    """
    is_tuple = type(result) is tuple and bool(result)
    parts: Any = result if is_tuple else (result,)
    body = parts[0]
    # If `function` is itself a generator function, `refuse_deferred_work` refuses its result.
    if not is_flask_stream(body) or (not is_tuple and has_kind(function, "a generator function")):
        hold_for_response(result, lease, current)
    elif _has_work_left(body) and lease.is_held():
        chunks = _take_over(lease, current).chunks(body)
        return cast("T", (chunks, *parts[1:]) if is_tuple else chunks)
    return result


def _is_instance(value: object, module: str, name: str) -> bool:
    """Like `isinstance`, without importing a framework that the program does not use."""
    return isinstance(value, getattr(sys.modules.get(module), name, ()))


def _has_work_left(content: object) -> bool:
    """Whether a response's content is a generator that has not ended, unlike a list or a file.

    The generator may have begun, as that of Flask's `stream_with_context` has.
    """
    if isinstance(content, AsyncGeneratorType) and content.ag_frame is not None:
        if content.__name__ != "iterate_in_threadpool":
            return True
        # Starlette wraps every synchronous content in this generator.
        content = threadpool_iterator(content.ag_frame)
    return isinstance(content, GeneratorType) and content.gi_frame is not None


def _take_over(lease: LeaseBase, current: ContextVar[Any] | None) -> _Stream:
    # The lease must outlast both the caller's database transaction and the stream. So the
    # transaction keeps it, and lends it back for the stream. Whichever ends last releases it.
    if _kept.is_enabled:
        _kept.keep_for_stream(lease)
    end_scope(lease)
    stream = _Stream(lease, current)
    lease._is_streamed = True
    returned.set(tuple(map(ref, (*_open_streams(), stream))))
    return stream


def _hold_in_starlette(response: Any, stream: _Stream) -> None:  # noqa: ANN401
    """Closes the generator when the HTTP client disconnects, which Starlette does not do."""
    body = response.body_iterator = stream.chunks_async(response.body_iterator)
    # A bound method would make a cycle, which delays the release of a dropped response.
    inner, weak = vars(response).get("stream_response"), ref(response)
    method = type(response).stream_response

    async def stream_response(send: Callable[..., Awaitable[None]]) -> None:
        try:
            async with aclosing(body):
                await (method(weak(), send) if inner is None else inner(send))
        finally:
            stream.end()

    response.stream_response = stream_response
