"""The span of each acquire, for OpenTelemetry.

Every way to acquire passes through one of four methods. They are wrapped only while spans are
wanted, so other programs pay nothing.
"""

from __future__ import annotations

import functools
from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias

from opentelemetry.trace import Span, SpanKind, StatusCode, Tracer

from fencelock import aio
from fencelock._shared import LeaseBase, LockBase
from fencelock.errors import AcquireCancelledError, AcquireTimeoutError, FencelockError
from fencelock.lock import Lock

Take: TypeAlias = Callable[..., LeaseBase | None]
AsyncTake: TypeAlias = Callable[..., Awaitable[LeaseBase | None]]

_originals: dict[tuple[type, str], object] = {}


def trace(tracer: Tracer) -> None:
    """Gives each acquire a span, until `untrace`."""
    wrappers: dict[tuple[type, str], object] = {
        (Lock, "_take"): _blocking(tracer, Lock._take),
        (Lock, "_try_take"): _blocking(tracer, Lock._try_take),
        (aio.Lock, "_acquire"): _awaited(tracer, aio.Lock._acquire),
        (aio.Lock, "try_acquire"): _awaited(tracer, aio.Lock.try_acquire),
        # This shortcut of `async with` would pass by `_acquire`.
        (aio.Lock, "_take_at_once"): lambda _lock, _place: None,
    }
    for (kind, name), wrapper in wrappers.items():
        _originals.setdefault((kind, name), vars(kind)[name])
        setattr(kind, name, wrapper)


def untrace() -> None:
    """Removes the wrappers, if there are any."""
    for (kind, name), method in _originals.items():
        setattr(kind, name, method)


def _blocking(tracer: Tracer, take: Take) -> Take:
    def traced(lock: LockBase[Any], limit: float | None, place: object) -> LeaseBase | None:
        span = _begin(tracer, lock)
        try:
            lease = take(lock, limit, place)
        except BaseException as error:
            _fail(span, error, waits=limit != 0)
            raise
        return _end(span, lease)

    return functools.wraps(take)(traced)


def _awaited(tracer: Tracer, take: AsyncTake) -> AsyncTake:
    @functools.wraps(take)
    async def traced(lock: LockBase[Any], *args: object, **kwargs: object) -> LeaseBase | None:
        span = _begin(tracer, lock)
        try:
            lease = await take(lock, *args, **kwargs)
        except BaseException as error:
            # The first argument is the time limit.
            _fail(span, error, waits=args[:1] != (0,))
            raise
        return _end(span, lease)

    return traced


def _begin(tracer: Tracer, lock: LockBase[Any]) -> Span:
    """Begins a child of the current span. It never becomes current, as it has no children."""
    attributes = {"fencelock.lock.name": lock._name, "fencelock.group": lock._group}
    return tracer.start_span("fencelock.acquire", kind=SpanKind.CLIENT, attributes=attributes)


def _end(span: Span, lease: LeaseBase | None) -> LeaseBase | None:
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
        # An exporter may run here, or be interrupted by Ctrl-C. The caller never gets the lease.
        if lease is not None:
            lease._native.give_back()
        raise
    return lease


def _fail(span: Span, error: BaseException, *, waits: bool) -> None:
    if not isinstance(error, FencelockError) or isinstance(error, AcquireCancelledError):
        # The caller has given up: by Ctrl-C, a cancelled task or a killed greenlet.
        outcome = AcquireCancelledError.kind
    elif isinstance(error, AcquireTimeoutError) and not waits:
        outcome = "busy"
    else:
        outcome = error.kind
        span.set_attribute("error.type", outcome)
        span.set_status(StatusCode.ERROR)
    span.set_attribute("fencelock.outcome", outcome)
    span.end()
