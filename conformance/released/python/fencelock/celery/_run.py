from __future__ import annotations
import functools
import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Literal, TypeAlias
Body: TypeAlias = Callable[..., object]
RunLocked: TypeAlias = Callable[[Body, Sequence[object], Mapping[str, Any]], object]
_Step: TypeAlias = Literal['lock', 'locking', 'run'] | Exception

class GuardedRun:

    def __init__(self, task: Any, run_locked: RunLocked) -> None:
        self._task, self._run_locked = (task, run_locked)
        self._step: ContextVar[_Step] = ContextVar('fencelock.celery.step', default='lock')
        self._open_calls: list[None] = []
        self._wrapper: Body | None = None

    def install(self) -> None:
        ...

    def _body(self) -> Body:
        ...

    @contextmanager
    def _at(self, step: _Step) -> Iterator[None]:
        ...

    @contextmanager
    def open_call(self) -> Iterator[None]:
        ...

    def let_through(self, body: Body, args: Sequence[object], kwargs: Mapping[str, Any]) -> object:
        ...

    def raise_inside(self, error: Exception, args: Sequence[object], kwargs: Mapping[str, Any]) -> object:
        ...

def count_calls(kind: Any) -> None:
    ...
