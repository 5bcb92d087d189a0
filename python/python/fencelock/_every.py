"""Implements `Client.every`: a periodic job that runs on one host of many."""

from __future__ import annotations

import functools
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any, Final

from fencelock._api._base import LockBase
from fencelock._arguments._deferred import refuse_class
from fencelock._arguments._hints import as_decorator
from fencelock._arguments._options import Duration, check_callback, to_seconds
from fencelock._arguments._signatures import ShownSignature, read_signature
from fencelock._arguments._templates import LockName, job_name_function
from fencelock._transactions import _kept
from fencelock.recipes import Job, run_job

if TYPE_CHECKING:
    from fencelock.aio.lease import Lease as AsyncLease
    from fencelock.aio.lock import Lock as AsyncLock
    from fencelock.lease import Lease
    from fencelock.lock import Lock


type Decorator = Callable[[Callable[..., object]], Callable[..., bool]]
"""The decorator for a plain function, whose calls then return whether it ran."""

type AsyncDecorator = Callable[[Callable[..., object]], Callable[..., Coroutine[Any, Any, bool]]]
"""The decorator for a coroutine function, whose calls then return whether it ran."""

NO_JOB: Final[Any] = object()
"""The default of `job`. None is refused instead: it is the result of a job called by mistake."""


_MISUSE: Final = (
    "client.every(name, period) without a job is a decorator, and has run nothing; write "
    "client.every(name, period, job), or put it with @ above the job"
)


def periodic_lock[LockT: LockBase[Any]](lock: LockT, period: Duration) -> LockT:
    """Derives the lock of a periodic job from the lock with the job's name."""
    return lock._with_native(lock._native.every(to_seconds(period, "the period")))


def run_if_due(lock: Lock, job: Job) -> bool:
    """Runs a periodic job if it is due and its lock is free. Returns whether it ran here."""
    check_callback(job, "the job")
    lease = lock.try_acquire()
    if lease is None:
        return False
    with lease:
        if _kept.is_job_done(lease):
            return False
        run_job(job, lease, is_periodic=True)
    return True


class _DecoratedJob[LockT: LockBase[Any]]:
    """Turns the arguments of a decorated function's call into a lock and a job.

    A parameter named `lease` gets the lease. It is hidden, as schedulers check a job's signature.
    """

    def __init__(
        self, create: Callable[[str], LockT], name: LockName, function: Callable[..., object]
    ) -> None:
        refuse_class(function)
        self._create, self._function = create, function
        self._full = read_signature(function)
        self._shown = ShownSignature.without("lease", function)
        self._name_of = job_name_function(name, self._shown.bare)

    def bind(
        self, /, *args: object, **kwargs: object
    ) -> tuple[LockT, Callable[[Lease | AsyncLease], object]]:
        # Bind first, so that wrong arguments fail on every host, not only where the job runs.
        given = self._shown.bare.bind(*args, **kwargs).arguments

        def job(_lease: Lease | AsyncLease) -> object:
            # The parameter is not named `lease`: `refuse_template` would then take a hash tag
            # `{lease}` in the job's name for an unfilled placeholder.
            if "lease" not in self._full.parameters:
                return self._function(*args, **kwargs)
            bound = self._full.bind_partial()
            bound.arguments.update(given, lease=_lease)
            bound.apply_defaults()
            return self._function(*bound.args, **bound.kwargs)

        return self._create(self._name_of(*args, **kwargs)), job

    def wrap[CallT: Callable[..., object]](self, call: CallT) -> CallT:
        functools.update_wrapper(call, self._function)
        vars(call)["__signature__"] = self._shown
        return call


def decorator(create: Callable[[str], Lock], name: LockName) -> Decorator:
    """Returns the decorator for a plain function. `create` makes the job's lock with a name."""
    # Invalid options fail now, and not at the first call.
    create("name" if callable(name) else name)

    def decorate(function: Callable[..., object]) -> Callable[..., bool]:
        job = _DecoratedJob(create, name, check_callback(function, "the job"))

        def call(*args: object, **kwargs: object) -> bool:
            return run_if_due(*job.bind(*args, **kwargs))

        return job.wrap(call)

    return as_decorator(decorate, _MISUSE)


def async_decorator(
    create: Callable[[str], AsyncLock],
    name: LockName,
    run: Callable[[AsyncLock, Any], Coroutine[Any, Any, bool]],
) -> AsyncDecorator:
    """Like `decorator`, for a coroutine function, which `run` runs if it is due."""
    create("name" if callable(name) else name)

    def decorate(function: Callable[..., object]) -> Callable[..., Coroutine[Any, Any, bool]]:
        check_callback(function, "the job", allow="a coroutine function")
        job = _DecoratedJob(create, name, function)

        async def call(*args: object, **kwargs: object) -> bool:
            return await run(*job.bind(*args, **kwargs))

        return job.wrap(call)

    return as_decorator(decorate, _MISUSE)
