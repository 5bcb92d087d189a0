from __future__ import annotations
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from importlib import import_module
from typing import Any, ParamSpec
from weakref import WeakKeyDictionary, ref
from fencelock import _forks, _native
from fencelock._outcomes import Begin, Outcomes
P = ParamSpec('P')

class Wait:
    __slots__ = ('_pause', '_wake', 'failure', 'over', 'result')

    def __init__(self, pause: Callable[[], object], wake: Callable[[], object]) -> None:
        self._pause, self._wake = (pause, wake)
        self.over = False
        self.result: Any = None
        self.failure: BaseException | None = None

    def pause(self) -> None:
        ...

    def done(self) -> bool:
        ...

    def set_result(self, result: object) -> None:
        ...

    def set_exception(self, failure: BaseException) -> None:
        ...

class Hub(Outcomes[Wait]):
    __slots__ = ()

    def new_wait(self) -> Wait:
        ...

    def forget(self) -> None:
        ...

    def run(self, begin: Begin[P], *args: P.args, **kwargs: P.kwargs) -> Any:
        ...

    def begin(self, begin: Begin[P], *args: P.args, **kwargs: P.kwargs) -> tuple[int, Wait, object]:
        ...

    def finish(self, number: int, wait: Wait, operation: object) -> Any:
        ...

    def next_event(self) -> _native._Event | None:
        ...

class GeventHub(Hub):
    __slots__ = ('_busy', '_counted', '_new_event', '_watcher')

    def __init__(self, hub: Any) -> None:
        super().__init__()
        self._new_event = import_module('gevent.event').Event
        self._busy = 0
        self._watcher = hub.loop.io(self.native.fileno(), 1, ref=False)
        self._counted = getattr(self._watcher, '_watcher_ref', None) or self._watcher
        self._counted.ref = False
        self._watcher.start(_deliver, ref(self))

    def new_wait(self) -> Wait:
        ...

    def forget(self) -> None:
        ...

    def finish(self, number: int, wait: Wait, operation: object) -> Any:
        ...

    def next_event(self) -> _native._Event | None:
        ...

class EventletHub(Hub):
    __slots__ = ('_hub', '_listener', '_new_event')

    def __init__(self, hub: Any) -> None:
        super().__init__()
        self._new_event = import_module('eventlet.event').Event
        self._hub = ref(hub)
        known = ref(self)

        def readable(_descriptor: int) -> None:
            _deliver(known)

        def closed(_error: object=None) -> None:
            """Does nothing, as only fencelock closes the descriptor."""
        self._listener = hub.add(hub.READ, self.native.fileno(), readable, closed, closed)

    def new_wait(self) -> Wait:
        ...

    def forget(self) -> None:
        ...

def _deliver(known: Callable[[], Hub | None]) -> None:
    ...
_hubs: WeakKeyDictionary[Any, Hub] = WeakKeyDictionary()

def _library() -> tuple[Callable[[Any], Hub], Any, Any] | None:
    ...

def _gevent_will_run_this_thread(gevent: Any) -> bool:
    ...

def here() -> Hub | None:
    ...

def in_hub() -> bool:
    ...

def greenlet() -> object:
    ...

def start_daemon(run: Callable[[], object], name: str) -> threading.Thread | None:
    ...

def join(thread: threading.Thread, seconds: float) -> None:
    ...

def sleep_in_background(seconds: float) -> None:
    ...

def _start_new_thread() -> Callable[..., object] | None:
    ...

@_forks.after_fork
def _after_fork() -> None:
    ...
