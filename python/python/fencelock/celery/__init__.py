"""Celery tasks that run one at a time: `@app.task(base=LockedTask)`.

`fencelock.celery.singleton` and `fencelock.celery.once` add this lock to the classes of
celery-singleton and celery-once.
"""

import functools
import hashlib
import importlib
import inspect
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack, suppress
from contextvars import ContextVar
from typing import Any, Literal, NoReturn, Self

import celery
from celery.exceptions import Ignore, Retry

from fencelock import _native
from fencelock._api import _own_api, _servers
from fencelock._arguments._deferred import refuse_deferred_work
from fencelock._arguments._names import NameFormatter
from fencelock._arguments._options import (
    DEFAULT_TTL,
    Duration,
    check_until_commit,
    deferred_kind,
    timeout_seconds,
    to_seconds,
)
from fencelock._arguments._signatures import read_signature
from fencelock._process import _events
from fencelock._redis._clients import NO_TLS
from fencelock._scopes._commits import CommitGuard
from fencelock.celery._copies import Copies
from fencelock.celery._identity import Run, arguments_text
from fencelock.celery._run import GuardedRun, count_calls
from fencelock.client import Client, Holder
from fencelock.errors import (
    FencelockError,
    InvalidArgumentError,
    LockLostError,
    NotHeldError,
    UnavailableError,
)
from fencelock.lease import Lease
from fencelock.lock import Lock

__all__ = ["LockedTask"]

type WhenLocked = Literal["skip", "retry", "wait"]

_leases: ContextVar[tuple[tuple[LockedTask, Lease], ...]] = ContextVar("fencelock", default=())
"""The running tasks and their leases, innermost first. A task object can't store its lease, as all
threads of a worker share it.
"""


class LockedTask(celery.Task):  # type: ignore[misc]
    """A task that holds a lock while it runs. Give its attributes to `@app.task`.

    The lock is not held while the task is queued.
    `autoretry_for` also covers the lock's errors. After a known loss, a commit of Django or
    SQLAlchemy raises `LockLostError`. Otherwise a lost lease does not change the task's result:
    call `self.lease.check()`, or use its fence.

    Attributes:
        unique_on: The names of the arguments that identify the lock; `[]` for one lock. Default:
            all arguments.
        lock_name: A name with arguments, such as `"customer-{customer}"`, which other tasks and
            programs can share. Default: the task's name, and a hash of the arguments, in which an
            integer or a UUID equals its text.
        when_locked: What a task does if the lock is taken. With `"skip"`, it returns None. With
            `"retry"`, it is queued again, without counting against `max_retries`. With `"wait"`,
            it blocks its worker. Default None: skip if the holder is the same task, and all its
            arguments are equal; otherwise retry.
        lock_countdown: The seconds before a retry. Default 1.
        lock_timeout: The longest wait in seconds. Then the task fails with `AcquireTimeoutError`.
            Default: no limit.
        lock_ttl: How many seconds a killed worker blocks others. Default 10, on Kubernetes 30.
        lock_client: The client to use. Default: the process's client for `FENCELOCK_URL`.
        until_commit: Whether the lock lasts until an open database transaction ends, as in
            `Client.lock`. A direct call or an eager task can be inside one. Default True.

    Retries and other task classes:
        - **After a retry or a redelivery**, an earlier run with the same task id might still hold
          the lock. `LockedTask` doesn't skip the blocked run, but puts it back in Celery's queue.
          If it is a copy, with equal arguments, and the run that blocked it then succeeds, the copy
          is dropped by Celery's `Ignore`, so it changes no result and calls no callback. That
          success is remembered for 24 h. A copy that arrives after the release runs again.
        - **Eager tasks and direct calls take the lock, too.** They don't go through Celery's queue,
          so they can't be retried later. Instead of a retry, an eager task or a direct call
          waits for the lock, up to its `lock_timeout`. To test a task without its lock, call
          `task.run(…)`.
        - **`base=LockedTask` replaces the app's own task class**, such as `DjangoTask`.
          `LockedTask` provides `delay_on_commit`. If you need `apply_async_on_commit`, derive your
          task class from both `LockedTask` and `DjangoTask`. If you follow Flask's recipe for
          Celery, derive the `FlaskTask` class from `LockedTask`. Your tasks then run under their
          locks, even though `FlaskTask` calls `self.run` directly.
        - **An `async def` or a generator is refused** when Celery creates the task. To use an
          `async def` or a generator, write a class `Runner` whose `__call__` method runs the
          function to its end. Then derive your task class from both classes:
          `class MyTask(LockedTask, Runner)`.
    """

    unique_on: str | Sequence[str] | None = None
    lock_name: str | None = None
    when_locked: WhenLocked | None = None
    lock_countdown: Duration = 1
    lock_timeout: Duration | None = None
    lock_ttl: Duration = DEFAULT_TTL
    lock_client: Client | None = None
    until_commit: bool | None = True

    _rejected_options: Sequence[str] = ("once", "lock_expiry", "raise_on_duplicate")

    _guarded_run: GuardedRun
    _is_checked = False

    def __init_subclass__(cls, **options: object) -> None:
        """Watches a subclass's own `__call__`, which may call `run` without calling ours."""
        super().__init_subclass__(**options)
        if cls.__call__ is not LockedTask.__call__:
            count_calls(cls)

    def __new__(cls, *_args: object, **_kwargs: object) -> Self:
        """Guards `run`. This is not in `__init__`, which Celery's class-based tasks replace.

        Raises:
            TypeError: `run` is an `async def` or a generator, which would run without the lock.
        """
        task: Self = super().__new__(cls)
        task._guarded_run = GuardedRun(task, task._run_locked)
        kind = deferred_kind(task.run)
        if kind is None:
            task._guarded_run.install()
        elif super().__call__ is celery.Task.__call__:
            raise TypeError(
                f"task {cls.name or cls.__name__} is {kind}, whose body would run without the "
                "lock; write a plain function, or list the base class that runs it after LockedTask"
            )
        return task

    def __init__(self, *args: object, **kwargs: object) -> None:
        """Checks the options. Celery calls this once for each task.

        Raises:
            InvalidArgumentError: An option can't be used.
        """
        super().__init__(*args, **kwargs)
        self._check_options()
        self._attach_hooks()

    def _attach_hooks(self) -> None:
        _own_api.attach_hooks()

    @functools.cached_property
    def _parameters(self) -> inspect.Signature:
        return read_signature(self.run)

    def _check_options(self) -> None:
        to_seconds(self.lock_countdown, "lock_countdown")
        to_seconds(self.lock_ttl, "lock_ttl")
        timeout_seconds(self.lock_timeout)
        check_until_commit(self.until_commit)
        if self.when_locked not in (None, "skip", "retry", "wait"):
            self._reject(f'when_locked is {self.when_locked!r}; give "skip", "retry" or "wait"')
        if self.lock_name is not None and not isinstance(self.lock_name, str):
            self._reject('give one str as lock_name, such as "customer-{customer}"')
        if self.lock_client is not None and not isinstance(self.lock_client, Client):
            self._reject("give as lock_client what fencelock.connect(lazy=True) returns")
        if unknown := set(self._key_arguments() or ()) - self._parameters.parameters.keys():
            self._reject(f"it has no parameter {min(unknown)!r}; correct unique_on")
        for option in self._rejected_options:
            if getattr(self, option, None) is not None:
                self._reject(f"{option} is about queued tasks; use unique_on and when_locked")
        self._is_checked = True

    def _reject(self, why: str) -> NoReturn:
        raise InvalidArgumentError(f"task {self.name}: {why}")

    def _key_arguments(self) -> Sequence[str] | None:
        """Returns the names of the arguments that identify the lock; None for all."""
        return [self.unique_on] if isinstance(self.unique_on, str) else self.unique_on

    def _default_client(self) -> Client:
        if not os.environ.get(_native.URL_VARIABLE):
            self._reject("it has no server; set lock_client or FENCELOCK_URL, in tests to memory:")
        return _servers.shared_client(Client, _servers.resolve(None, NO_TLS))

    @property
    def lease(self) -> Lease:
        """The lease of the running task, for its `fence` and `check()`.

        Raises:
            NotHeldError: The caller is not inside this task.
        """
        for task, lease in _leases.get():
            if task is self:
                return lease
        raise _NotRunningError(
            f"task {self.name}: it has a lease only while it runs under its lock"
        )

    def lock_for(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Lock:
        """Returns the lock for a call. A subclass can return another one, such as a semaphore.

        Give it no `label`: the task sets one, by which others recognise a duplicate.

        Raises:
            InvalidArgumentError: The arguments give no name, or no server is set.
        """
        name = self._lock_name_for(args, kwargs)
        client = self.lock_client or self._default_client()
        label = self._describe_run(args, kwargs).label
        return client.lock(
            name, ttl=self.lock_ttl, label=label, until_commit=self.until_commit is not False
        )

    def _arguments_of(self, args: Sequence[object], kwargs: Mapping[str, object]) -> dict[str, Any]:
        bound = self._parameters.bind(*args, **kwargs)
        bound.apply_defaults()
        return bound.arguments

    def _describe_run(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Run:
        try:
            arguments = self._arguments_of(args, kwargs)
        except TypeError:
            # A later base class may add arguments, if the task has its own `lock_for`.
            arguments = {"args": args, "kwargs": kwargs}
        return Run.of_task(self.name, self.request, arguments)

    def _lock_name_for(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        arguments = self._arguments_of(args, kwargs)
        if self.lock_name is not None:
            try:
                return NameFormatter().vformat(self.lock_name, (), arguments)
            except KeyError as error:
                self._reject(
                    f"it has no parameter {error}; correct lock_name, or for a hash tag write "
                    f"{{{{{error.args[0]}}}}}"
                )
            except (AttributeError, IndexError, TypeError, ValueError) as error:
                self._reject(f"its arguments don't fit lock_name ({error}); correct that")
        names = self._key_arguments()
        if names is not None:
            arguments = {name: arguments[name] for name in names}
        if not arguments:
            return str(self.name)
        try:
            text = arguments_text(arguments)
        except (TypeError, ValueError) as error:
            text = self._fallback_key(args, kwargs, error)
        # Arguments can be long or secret, and a name appears in logs.
        return f"{self.name}:{hashlib.sha256(text.encode()).hexdigest()[:32]}"

    def _fallback_key(
        self, args: Sequence[object], kwargs: Mapping[str, object], error: Exception
    ) -> str:
        """Returns the text to hash for arguments that can't be serialized as JSON."""
        self._reject(f"its arguments give no lock name ({error}); set unique_on or lock_name")

    def _takes_lock(self) -> bool:
        return True

    def _is_nested(self) -> bool:
        """Whether the task is called from inside itself. `self.request` is then the outer one."""
        return any(task is self for task, _ in _leases.get())

    def _has_queue(self) -> bool:
        """Whether this run has come from Celery's queue, and may be put back there."""
        return not (self.request.called_directly or self.request.is_eager or self._is_nested())

    def delay_on_commit(self, *args: object, **kwargs: object) -> Any:  # noqa: ANN401
        """Calls `delay` after Django's commit, like the `DjangoTask` that `base=` replaces."""
        if inherited := getattr(super(), "delay_on_commit", None):
            return inherited(*args, **kwargs)
        on_commit = importlib.import_module("django.db.transaction").on_commit
        return on_commit(functools.partial(self.delay, *args, **kwargs))

    def __call__(self, *args: object, **kwargs: object) -> object:
        """Runs the task under its lock.

        Raises:
            FencelockError: The same errors as `Lock.acquire`. With `when_locked="retry"`, an outage
                is retried.
            TypeError: A decorator hides an `async def` or a generator.
        """
        return self._run_locked(super().__call__, args, kwargs)

    def _run_locked(
        self, body: Callable[..., object], args: Sequence[object], kwargs: Mapping[str, Any]
    ) -> object:
        """Calls `body` under the lock. It is `run`, or the next `__call__` that leads to `run`."""
        if not self._is_checked:
            self._check_options()
        if not self._takes_lock():
            return self._guarded_run.let_through(body, args, kwargs)
        try:
            lock = self.lock_for(args, kwargs)
            # A subclass's `lock_for` may return a lock without the task's label and `until_commit`,
            # so apply them here.
            if not lock.label:
                lock = lock._with_options(label=self._describe_run(args, kwargs).label)
            if self.until_commit is False and lock.until_commit:
                lock = lock._with_options(until_commit=False)
            copies = Copies(lock, self.request) if self._has_queue() else None
            lease = self._acquire(lock, copies)
        except FencelockError as error:
            return self._guarded_run.raise_inside(error, args, kwargs)
        if lease is None:
            return None
        outer, finished = _leases.set(((self, lease), *_leases.get())), False
        try:
            with lease, CommitGuard(lease):
                result = self._guarded_run.let_through(body, args, kwargs)
                finished = True
                refuse_deferred_work(self.run, result)
                if copies is not None:
                    copies.record_success(lease)
        except LockLostError:
            # Don't fail a finished task, as it might then be run again. The loss is already logged.
            if not finished:
                raise
        finally:
            _leases.reset(outer)
        return result

    def _acquire(self, lock: Lock, copies: Copies | None) -> Lease | None:
        """Returns the lease, or None to skip the task.

        `copies` is None for a run that can't be queued again: a direct, eager or nested call.

        Raises:
            Retry: The task is queued again.
            Ignore: The task is a redelivered copy, and is queued again or not needed any more.
        """
        if copies is None:
            return self._acquire_without_queue(lock)
        try:
            lease = self._acquire_or_requeue(lock, copies)
            if lease is None:
                return None
            with ExitStack() as unless_needed:
                unless_needed.push(lease)
                if copies.has_succeeded():
                    self._log_skip(lock, "the run that blocked it has succeeded")
                    raise Ignore
                unless_needed.pop_all()
        except UnavailableError as error:
            if self.when_locked == "retry":
                raise self._requeue(copies, error) from error
            raise
        return lease

    def _acquire_without_queue(self, lock: Lock) -> Lease | None:
        if self.when_locked in (None, "skip"):
            if (lease := lock.try_acquire()) is not None:
                return lease
            if self.when_locked == "skip" or self._is_duplicate(lock, _holders_of(lock)):
                self._log_skip(lock, "its lock is taken")
                return None
        return lock.acquire(self.lock_timeout)

    def _acquire_or_requeue(self, lock: Lock, copies: Copies) -> Lease | None:
        # With "wait", ignore an outage here, as the `acquire` below waits through a short one.
        with suppress(*[UnavailableError] if self.when_locked == "wait" else []):
            if (lease := lock.try_acquire()) is not None:
                return lease
            own, holders = Run.of_label(lock.label), _holders_of(lock)
            originals = [one for one in holders if own.is_copy_of(Run.of_label(one.label))]
            for original in originals:
                if original.fence is not None:
                    copies.note_blocked_by(original.fence)
        if self.when_locked == "wait":
            return lock.acquire(self.lock_timeout)
        # A retry can arrive before its first run has released the lock, and a redelivered task
        # finds the lease of its killed worker. Skipping either would lose its work.
        others = [one for one in holders if Run.of_label(one.label).task_id != own.task_id]
        if self._is_duplicate(lock, others):
            self._log_skip(lock, "its lock is taken")
            return None
        retry = self._requeue_behind(lock, holders, copies)
        if retry is None:
            self._log_skip(lock, "an equal task is queued behind the running one")
            return None
        # A copy raises `Ignore`, as `Retry` would overwrite the stored state of its original, which
        # has the same task id.
        raise Ignore if originals else retry

    def _requeue_behind(
        self, lock: Lock, holders: Sequence[Holder], copies: Copies
    ) -> Exception | None:
        """Requeues a blocked task, and returns the exception that ends this delivery.

        A subclass may return None instead, to skip the task.
        """
        return self._requeue(copies, None)

    def _is_duplicate(self, lock: Lock, holders: Sequence[Holder]) -> bool:
        """Whether one of these holders is a reason to skip the task."""
        if self.when_locked is not None:
            return self.when_locked == "skip" and bool(holders)
        call = Run.of_label(lock.label).call
        return bool(call) and any(Run.of_label(holder.label).call == call for holder in holders)

    def _log_skip(self, lock: Lock, why: str) -> None:
        extra = _events.log_extra(lock.name)
        _events.logger.info("task %s is skipped, as %s", self.name, why, extra=extra)

    def _requeue(self, copies: Copies, error: Exception | None) -> Exception:
        """Requeues the task like `retry`, but without increasing `request.retries`."""
        countdown = to_seconds(self.lock_countdown, "lock_countdown")
        signature = self.signature_from_request(
            countdown=countdown, retries=self.request.retries, headers=copies.headers()
        )
        return self._send_again(signature, error)

    def _send_again(self, signature: celery.Signature, error: Exception | None) -> Exception:
        """Publishes the requeued task, and returns the exception that ends this delivery."""
        signature.apply_async()
        retry: Exception = Retry(exc=error, when=signature.options["countdown"], sig=signature)
        return retry


def _holders_of(lock: Lock) -> Sequence[Holder]:
    assert isinstance(lock._client, Client)
    return lock._client.inspect(lock.name).holders


class _NotRunningError(NotHeldError, AttributeError):
    """Also an `AttributeError`, as mocks and debuggers read every attribute of a task."""
