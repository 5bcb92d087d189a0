"""Implements `Client.every`: a periodic job that runs on one host of many."""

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

CallT = TypeVar("CallT", bound=Callable[..., object])

Decorator = Callable[[Callable[..., object]], Callable[..., bool]]
"""The decorator for a plain function, whose calls then return whether it ran."""

AsyncDecorator = Callable[[Callable[..., object]], Callable[..., Coroutine[Any, Any, bool]]]
"""The decorator for a coroutine function, whose calls then return whether it ran."""

NO_JOB: Final[Any] = object()
"""The default of `job`. None is refused instead: it is the result of a job called by mistake."""


def periodic_lock(lock: LockT, period: Duration) -> LockT:
    """Derives the lock of a periodic job from the lock with the job's name."""
    return lock._with_native(lock._native.every(to_seconds(period, "the period")))


def run_if_due(lock: Lock, job: Job) -> bool:
    """Runs a job if it is this caller's turn. Returns whether the job ran here."""
    check_callback(job, "the job")
    lease = lock.try_acquire()
    if lease is None:
        return False
    with lease:
        run_job(job, lease, is_periodic=True)
    return True


def _binder(function: Callable[..., object]) -> tuple[inspect.Signature, Callable[..., Any]]:
    """Returns the signature that callers see, and a function from their arguments to a job.

    A parameter named `lease` gets the lease. It is hidden, as schedulers check a job's signature.
    """
    full = inspect.signature(function)
    shown = full.replace(parameters=[it for it in full.parameters.values() if it.name != "lease"])

    def bind(*args: object, **kwargs: object) -> Callable[[Lease | AsyncLease], object]:
        # Wrong arguments fail on every host, and not only on the one whose turn it is.
        given = shown.bind(*args, **kwargs).arguments

        def job(lease: Lease | AsyncLease) -> object:
            if "lease" not in full.parameters:
                return function(*args, **kwargs)
            bound = full.bind_partial()
            bound.arguments.update(given, lease=lease)
            bound.apply_defaults()
            return function(*bound.args, **bound.kwargs)

        return job

    return shown, bind


def _wrap(call: CallT, function: Callable[..., object], shown: inspect.Signature) -> CallT:
    functools.update_wrapper(call, function)
    vars(call)["__signature__"] = shown
    return call


def decorator(lock: Lock) -> Decorator:
    """Returns the decorator that runs a plain function as the job of this lock."""

    def decorate(function: Callable[..., object]) -> Callable[..., bool]:
        shown, bind = _binder(check_callback(function, "the job"))

        def call(*args: object, **kwargs: object) -> bool:
            return run_if_due(lock, bind(*args, **kwargs))

        return _wrap(call, function, shown)

    return decorate


def async_decorator(
    lock: AsyncLock, run: Callable[[AsyncLock, Any], Coroutine[Any, Any, bool]]
) -> AsyncDecorator:
    """Returns the decorator that has `run` run a coroutine function as the job of this lock."""

    def decorate(function: Callable[..., object]) -> Callable[..., Coroutine[Any, Any, bool]]:
        shown, bind = _binder(check_callback(function, "the job", allow="a coroutine function"))

        async def call(*args: object, **kwargs: object) -> bool:
            return await run(lock, bind(*args, **kwargs))

        return _wrap(call, function, shown)

    return decorate


class _AsyncLookalike(functools.partial[Any]):
    """Calls the method that an `async def` wraps. `inspect` sees the `async def` in a partial."""

    def __call__(self, *args: object, **kwargs: object) -> object:
        return inspect.unwrap(self.func)(*args, **kwargs)

    def __get__(self, instance: object, owner: object = None) -> object:
        return self if instance is None else MethodType(self, instance)


def passes_as_async(method: CallT) -> CallT:
    """Makes `inspect.iscoroutinefunction` true for a method that can also return a decorator.

    Otherwise a scheduler that is given the method calls it in a thread, and never runs the job.
    """
    if sys.version_info >= (3, 12):
        return inspect.markcoroutinefunction(method)

    @functools.wraps(method)
    async def as_async(*args: object, **kwargs: object) -> object:
        return await cast("Any", method)(*args, **kwargs)

    return cast("CallT", functools.update_wrapper(_AsyncLookalike(as_async), method))
