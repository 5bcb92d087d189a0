"""Creates an OpenTelemetry span for each acquire.

Every acquire passes through one of four methods. They are wrapped only while tracing is on, so
other programs pay nothing.
"""

import functools
from collections.abc import Awaitable, Callable
from typing import Any

from opentelemetry.trace import Span, SpanKind, StatusCode, Tracer

from fencelock._api._base import LeaseBase, LockBase
from fencelock.aio.lock import Lock as AsyncLock
from fencelock.errors import AcquireCancelledError, AcquireTimeoutError, FencelockError
from fencelock.lock import Lock

type Take = Callable[..., LeaseBase | None]
type AsyncTake = Callable[..., Awaitable[LeaseBase | None]]

_originals: dict[tuple[type, str], object] = {}


def trace(tracer: Tracer) -> None:
    """Gives each acquire a span, until `untrace`."""
    wrappers: dict[tuple[type, str], object] = {
        (Lock, "_take"): _wrap_sync(tracer, Lock._take),
        (Lock, "_try_take"): _wrap_sync(tracer, Lock._try_take),
        (AsyncLock, "_acquire"): _wrap_async(tracer, AsyncLock._acquire),
        (AsyncLock, "try_acquire"): _wrap_async(tracer, AsyncLock.try_acquire),
        # Disable the fast path of `async with`, which would bypass `_acquire`.
        (AsyncLock, "_take_fast"): lambda _lock, _caller_id: None,
    }
    for (kind, name), wrapper in wrappers.items():
        _originals.setdefault((kind, name), vars(kind)[name])
        setattr(kind, name, wrapper)


def untrace() -> None:
    """Removes the wrappers, if there are any."""
    for (kind, name), method in _originals.items():
        setattr(kind, name, method)


def _wrap_sync(tracer: Tracer, take: Take) -> Take:
    def traced(lock: LockBase[Any], limit: float | None, caller_id: object) -> LeaseBase | None:
        span = _start_span(tracer, lock)
        try:
            lease = take(lock, limit, caller_id)
        except BaseException as error:
            _fail_span(span, error, waits=limit != 0)
            raise
        return _end_span(span, lease)

    return functools.wraps(take)(traced)


def _wrap_async(tracer: Tracer, take: AsyncTake) -> AsyncTake:
    @functools.wraps(take)
    async def traced(lock: LockBase[Any], *args: object, **kwargs: object) -> LeaseBase | None:
        span = _start_span(tracer, lock)
        try:
            lease = await take(lock, *args, **kwargs)
        except BaseException as error:
            # The first argument is the timeout.
            _fail_span(span, error, waits=args[:1] != (0,))
            raise
        return _end_span(span, lease)

    return traced


def _start_span(tracer: Tracer, lock: LockBase[Any]) -> Span:
    """Starts a child of the current span. The child is not made current, as it has no children."""
    attributes = {"fencelock.lock.name": lock._name, "fencelock.group": lock.group}
    return tracer.start_span("fencelock.acquire", kind=SpanKind.CLIENT, attributes=attributes)


def _end_span(span: Span, lease: LeaseBase | None) -> LeaseBase | None:
    try:
        if lease is None:
            span.set_attribute("fencelock.outcome", "busy")
        elif span.is_recording():
            span.set_attributes(
                {
                    "fencelock.outcome": "acquired",
                    "fencelock.fence": lease.fence,
                    "fencelock.wait.duration": lease.waited,
                }
            )
        span.end()
    except BaseException:
        # An exporter may raise here, or Ctrl-C may arrive. The caller then never gets the lease.
        if lease is not None:
            lease._native.give_back()
        raise
    return lease


def _fail_span(span: Span, error: BaseException, *, waits: bool) -> None:
    if not isinstance(error, FencelockError) or isinstance(error, AcquireCancelledError):
        # The wait was interrupted by Ctrl-C, a cancelled task or a killed greenlet.
        outcome = AcquireCancelledError.kind
    elif isinstance(error, AcquireTimeoutError) and not waits:
        outcome = "busy"
    else:
        outcome = error.kind
        span.set_attribute("error.type", outcome)
        span.set_status(StatusCode.ERROR)
    span.set_attribute("fencelock.outcome", outcome)
    span.end()
