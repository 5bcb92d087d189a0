from __future__ import annotations
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from types import MethodType
from typing import TYPE_CHECKING, Any, Final, TypeVar, cast
from fencelock._arguments._options import Duration, check_callback, to_seconds
from fencelock.recipes import Job, LockT, run_job
if TYPE_CHECKING:
    from fencelock.aio.lease import Lease as AsyncLease
    from fencelock.aio.lock import Lock as AsyncLock
    from fencelock.lease import Lease
    from fencelock.lock import Lock
CallT = TypeVar('CallT', bound=Callable[..., object])
Decorator = Callable[[Callable[..., object]], Callable[..., bool]]
AsyncDecorator = Callable[[Callable[..., object]], Callable[..., Coroutine[Any, Any, bool]]]
NO_JOB: Final[Any] = object()

def periodic_lock(lock: LockT, period: Duration) -> LockT:
    ...

def run_if_due(lock: Lock, job: Job) -> bool:
    ...

def _binder(function: Callable[..., object]) -> tuple[inspect.Signature, Callable[..., Any]]:
    ...

def _wrap(call: CallT, function: Callable[..., object], shown: inspect.Signature) -> CallT:
    ...

def decorator(lock: Lock) -> Decorator:
    ...

def async_decorator(lock: AsyncLock, run: Callable[[AsyncLock, Any], Coroutine[Any, Any, bool]]) -> AsyncDecorator:
    ...

class _AsyncLookalike(functools.partial[Any]):

    def __call__(self, *args: object, **kwargs: object) -> object:
        ...

    def __get__(self, instance: object, owner: object=None) -> object:
        ...

def passes_as_async(method: CallT) -> CallT:
    ...
