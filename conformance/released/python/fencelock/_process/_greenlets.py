from __future__ import annotations
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from importlib import import_module
from typing import Any, Final, TypeAlias, TypeVar
from weakref import WeakKeyDictionary, ref
from fencelock import _native
from fencelock._process import _forks
from fencelock._process._completions import BeginOperation, CompletionQueue, Ts
ResultT = TypeVar('ResultT')
LongWait: TypeAlias = tuple[float, Callable[[], float]]
SHORTEST_TIMER: Final = 0.001

class Waiter:
    __slots__ = ('_pause', '_wake', 'failure', 'is_complete', 'long_wait', 'result')

    def __init__(self, pause: Callable[..., object], wake: Callable[[], object]) -> None:
        self._pause, self._wake = (pause, wake)
        self.is_complete = False
        self.long_wait: LongWait | None = None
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

class Hub(CompletionQueue[Waiter]):
    __slots__ = ()

    def new_waiter(self) -> Waiter:
        ...

    def stop_watching(self) -> None:
        ...

    def run(self, begin: BeginOperation[*Ts,], *args: *Ts, long_wait: LongWait | None=None) -> Any:
        ...

    def begin(self, begin: BeginOperation[*Ts,], *args: *Ts, long_wait: LongWait | None=None) -> tuple[int, Waiter, object]:
        ...

    def finish(self, operation_id: int, waiter: Waiter, operation: object) -> Any:
        ...

    def next_event(self) -> _native._Event | None:
        ...

class GeventHub(Hub):
    __slots__ = ('_active_waits', '_new_event', '_ref_watcher', '_watcher')

    def __init__(self, hub: Any) -> None:
        super().__init__()
        self._new_event = import_module('gevent.event').Event
        self._active_waits = 0
        self._watcher = hub.loop.io(self.native.fileno(), 1, ref=False)
        self._ref_watcher = getattr(self._watcher, '_watcher_ref', None) or self._watcher
        self._ref_watcher.ref = False
        self._watcher.start(_deliver, ref(self))

    def new_waiter(self) -> Waiter:
        ...

    def stop_watching(self) -> None:
        ...

    def finish(self, operation_id: int, waiter: Waiter, operation: object) -> Any:
        ...

    def next_event(self) -> _native._Event | None:
        ...

class EventletHub(Hub):
    __slots__ = ('_hub', '_listener', '_new_event')

    def __init__(self, hub: Any) -> None:
        super().__init__()
        self._new_event = import_module('eventlet.event').Event
        self._hub = ref(hub)
        our_hub = ref(self)

        def on_readable(_descriptor: int) -> None:
            _deliver(our_hub)

        def on_closed(_error: object=None) -> None:
            """Does nothing, as only fencelock closes the descriptor."""
        self._listener = hub.add(hub.READ, self.native.fileno(), on_readable, on_closed, on_closed)

    def new_waiter(self) -> Waiter:
        ...

    def stop_watching(self) -> None:
        ...

def _deliver(our_hub: Callable[[], Hub | None]) -> None:
    ...
_hubs: WeakKeyDictionary[Any, Hub] = WeakKeyDictionary()

def _find_hub() -> tuple[Callable[[Any], Hub], Any, Any] | None:
    ...

def _gevent_will_run_this_thread(gevent: Any) -> bool:
    ...

def current_hub() -> Hub | None:
    ...

def call(block: Callable[[*Ts], ResultT], begin: BeginOperation[*Ts,], *args: *Ts) -> ResultT:
    ...

def is_hub_callback() -> bool:
    ...

def current_greenlet() -> object:
    ...

def start_daemon(run: Callable[[], object], name: str) -> threading.Thread | None:
    ...

def join(thread: threading.Thread, seconds: float) -> None:
    ...

def sleep_in_background(seconds: float) -> None:
    ...

def _real_thread_starter() -> Callable[..., object] | None:
    ...

@_forks.after_fork
def _after_fork() -> None:
    ...
