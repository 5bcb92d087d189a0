from __future__ import annotations
import functools
import inspect
import sys
from collections.abc import Callable, Coroutine
from types import MethodType
from typing import TYPE_CHECKING, Any, Final, Generic, TypeVar, cast
from fencelock._arguments._hints import as_decorator
from fencelock._arguments._options import Duration, check_callback, to_seconds
from fencelock._arguments._signatures import ShownSignature, read_signature
from fencelock._arguments._templates import LockName, job_name_function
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
_MISUSE: Final = 'client.every(name, period) without a job is a decorator, and has run nothing; write client.every(name, period, job), or put it with @ above the job'

def periodic_lock(lock: LockT, period: Duration) -> LockT:
    ...

def run_if_due(lock: Lock, job: Job) -> bool:
    ...

class _DecoratedJob(Generic[LockT]):

    def __init__(self, create: Callable[[str], LockT], name: LockName, function: Callable[..., object]) -> None:
        self._create, self._function = (create, function)
        self._full = read_signature(function)
        self._shown = ShownSignature.without('lease', function)
        self._name_of = job_name_function(name, self._shown.bare)

    def bind(self, /, *args: object, **kwargs: object) -> tuple[LockT, Callable[[Lease | AsyncLease], object]]:
        ...

    def wrap(self, call: CallT) -> CallT:
        ...

def decorator(create: Callable[[str], Lock], name: LockName) -> Decorator:
    ...

def async_decorator(create: Callable[[str], AsyncLock], name: LockName, run: Callable[[AsyncLock, Any], Coroutine[Any, Any, bool]]) -> AsyncDecorator:
    ...

class _AsyncLookalike(functools.partial[Any]):

    def __call__(self, *args: object, **kwargs: object) -> object:
        ...

    def __get__(self, instance: object, owner: object=None) -> object:
        ...

def passes_as_async(method: CallT) -> CallT:
    ...
