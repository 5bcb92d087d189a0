"""Guards a task's `run`, which Celery's own conventions reach without `LockedTask.__call__`.

A class may replace `__call__` and call `run` itself, as Flask's recipe does: `run` then takes the
lock. And `autoretry_for` wraps only `run`, so the lock's errors have to come out of it. A test's
call of `run`, outside any `__call__`, takes no lock.
"""

import functools
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Literal

type Body = Callable[..., object]
type RunLocked = Callable[[Body, Sequence[object], Mapping[str, Any]], object]

type _Step = Literal["lock", "locking", "run"] | Exception
"""What a call of `run` has to do: take the lock, which it may be doing already, run, or raise."""


class GuardedRun:
    """The innermost wrapper of one task's `run`."""

    def __init__(self, task: Any, run_locked: RunLocked) -> None:  # noqa: ANN401
        self._task, self._run_locked = task, run_locked
        self._step: ContextVar[_Step] = ContextVar("fencelock.celery.step", default="lock")
        # One item for each running `__call__` of a subclass. It is shared by all threads, as such
        # a method may pass `run` to another one.
        self._open_calls: list[None] = []
        self._wrapper: Body | None = None

    def install(self) -> None:
        """Replaces `run` on the task object, below the wrapper that `autoretry_for` adds later."""

        @functools.wraps(self._task.run)
        def run(*args: object, **kwargs: object) -> object:
            step = self._step.get()
            if isinstance(step, Exception):
                raise step
            if step == "run" or not self._open_calls:
                return self._body()(*args, **kwargs)
            with self._at("locking"):
                return self._run_locked(self._body(), args, kwargs)

        self._task.run = self._wrapper = run

    def _body(self) -> Body:
        """Returns the class's `run`, which Celery's annotations and tests may replace."""
        kind = type(self._task)
        run: Any = inspect.getattr_static(kind, "run")
        body: Body = run.__get__(self._task, kind) if hasattr(type(run), "__get__") else run
        return body

    @contextmanager
    def _at(self, step: _Step) -> Iterator[None]:
        token = self._step.set(step)
        try:
            yield
        finally:
            self._step.reset(token)

    @contextmanager
    def open_call(self) -> Iterator[None]:
        """Marks a subclass's `__call__`, in which `run` must not be reached without the lock."""
        self._open_calls.append(None)
        try:
            with self._at("lock"):
                yield
        finally:
            self._open_calls.pop()

    def let_through(self, body: Body, args: Sequence[object], kwargs: Mapping[str, Any]) -> object:
        """Calls `body`, in which `run` takes no lock."""
        with self._at("run"):
            return body(*args, **kwargs)

    def raise_inside(
        self, error: Exception, args: Sequence[object], kwargs: Mapping[str, Any]
    ) -> object:
        """Raises `error` from `run`, so that the wrappers of `run` see it."""
        run = self._task.run
        is_wrapped = inspect.unwrap(run, stop=lambda one: one is self._wrapper) is self._wrapper
        if self._step.get() == "locking" or not is_wrapped:
            raise error
        with self._at(error):
            return run(*args, **kwargs)


def count_calls(kind: Any) -> None:  # noqa: ANN401
    """Makes the `__call__` of a task's class, own or inherited, report to the task's guard."""
    own = vars(kind).get("__call__")

    def __call__(task: Any, /, *args: object, **kwargs: object) -> object:  # noqa: ANN401
        with task._guarded_run.open_call():
            if own is None:
                return super(kind, task).__call__(*args, **kwargs)
            return own(task, *args, **kwargs)

    kind.__call__ = __call__ if own is None else functools.wraps(own)(__call__)
