from __future__ import annotations
import functools
from collections.abc import Awaitable, Callable
from typing import Any, TypeAlias
from opentelemetry.trace import Span, SpanKind, StatusCode, Tracer
from fencelock import aio
from fencelock._api._base import LeaseBase, LockBase
from fencelock.errors import AcquireCancelledError, AcquireTimeoutError, FencelockError
from fencelock.lock import Lock
Take: TypeAlias = Callable[..., LeaseBase | None]
AsyncTake: TypeAlias = Callable[..., Awaitable[LeaseBase | None]]
_originals: dict[tuple[type, str], object] = {}

def trace(tracer: Tracer) -> None:
    ...

def untrace() -> None:
    ...

def _wrap_sync(tracer: Tracer, take: Take) -> Take:
    ...

def _wrap_async(tracer: Tracer, take: AsyncTake) -> AsyncTake:
    ...

def _start_span(tracer: Tracer, lock: LockBase[Any]) -> Span:
    ...

def _end_span(span: Span, lease: LeaseBase | None) -> LeaseBase | None:
    ...

def _fail_span(span: Span, error: BaseException, *, waits: bool) -> None:
    ...
