"""Waits in gevent and eventlet, which block only the calling greenlet.

A blocking call would stop the hub, and also the greenlet that could end the wait. So an operation
begins as in asyncio, and the hub watches the descriptor of its outcome. Threads without a hub, such
as gevent's thread pool, block as usual. Programs without greenlets only pay for one look into
`sys.modules`.
"""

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

P = ParamSpec("P")


class Wait:
    """One greenlet's wait for one outcome."""

    __slots__ = ("_pause", "_wake", "failure", "over", "result")

    def __init__(self, pause: Callable[[], object], wake: Callable[[], object]) -> None:
        self._pause, self._wake = pause, wake
        self.over = False
        self.result: Any = None
        self.failure: BaseException | None = None

    def pause(self) -> None:
        """Lets other greenlets run until the outcome has arrived."""
        while not self.over:
            self._pause()

    def done(self) -> bool:
        """Never true: a caller that gives up removes its wait."""
        return False

    def set_result(self, result: object) -> None:
        """Wakes the greenlet with a result."""
        self.over, self.result = True, result
        self._wake()

    def set_exception(self, failure: BaseException) -> None:
        """Wakes the greenlet with a failure."""
        self.over, self.failure = True, failure
        self._wake()


class Hub(Outcomes[Wait]):
    """The waits of one thread's greenlets."""

    __slots__ = ()

    def new_wait(self) -> Wait:
        """Makes a wait with the hub's library."""
        raise NotImplementedError

    def forget(self) -> None:
        """Stops watching the descriptor, which is closed in a forked child."""
        raise NotImplementedError

    def run(self, begin: Begin[P], *args: P.args, **kwargs: P.kwargs) -> Any:  # noqa: ANN401
        """Runs an operation. After a `kill` or a `Timeout`, it leaves nothing behind."""
        result = self.finish(*self.begin(begin, *args, **kwargs))
        # The greenlet may run long after the grant. The engine decides whether the wait goes on.
        while isinstance(result, _native.Lease) and not result.accept():
            result = self.finish(*self.begin(result.begin_resume))
        return result

    def begin(self, begin: Begin[P], *args: P.args, **kwargs: P.kwargs) -> tuple[int, Wait, object]:
        """Begins an operation, for `finish` to wait for."""
        number, wait = next(self.numbers), self.new_wait()
        operation = begin(self.native, number, *args, **kwargs)
        self.waiting[number] = wait
        if self.native.take_unsent():
            self.native.flush()
        return number, wait, operation

    def finish(self, number: int, wait: Wait, operation: object) -> Any:  # noqa: ANN401
        """Waits for the outcome."""
        try:
            wait.pause()
        except BaseException:
            self.waiting.pop(number, None)
            if isinstance(operation, _native.Operation):
                operation.cancel()
            if isinstance(wait.result, _native.Lease):
                wait.result.give_back()
            raise
        if wait.failure is not None:
            raise wait.failure
        return wait.result

    def next_event(self) -> _native._Event | None:
        """As `_native.next_event`."""
        event: _native._Event | None = self.run(_native.begin_next_event)
        return event


class GeventHub(Hub):
    """A hub of gevent."""

    __slots__ = ("_busy", "_counted", "_new_event", "_watcher")

    def __init__(self, hub: Any) -> None:  # noqa: ANN401
        super().__init__()
        self._new_event = import_module("gevent.event").Event
        self._busy = 0
        # gevent's loop ends once no watcher with `ref` is left: see `finish`.
        self._watcher = hub.loop.io(self.native.fileno(), 1, ref=False)
        # With libuv, this watcher belongs to another one, whose `ref` counts.
        self._counted = getattr(self._watcher, "_watcher_ref", None) or self._watcher
        self._counted.ref = False
        self._watcher.start(_deliver, ref(self))

    def new_wait(self) -> Wait:
        event = self._new_event()
        return Wait(event.wait, event.set)

    def forget(self) -> None:
        self._watcher.stop()
        self._watcher.close()

    def finish(self, number: int, wait: Wait, operation: object) -> Any:  # noqa: ANN401
        self._busy += 1
        self._counted.ref = True
        try:
            return super().finish(number, wait, operation)
        finally:
            self._busy -= 1
            self._counted.ref = self._busy > 0

    def next_event(self) -> _native._Event | None:
        # This wait has no `ref`, as `gevent.wait()` must not wait for the next warning.
        event: _native._Event | None = super().finish(*self.begin(_native.begin_next_event))
        return event


class EventletHub(Hub):
    """A hub of eventlet."""

    __slots__ = ("_hub", "_listener", "_new_event")

    def __init__(self, hub: Any) -> None:  # noqa: ANN401
        super().__init__()
        self._new_event = import_module("eventlet.event").Event
        self._hub = ref(hub)
        known = ref(self)

        def readable(_descriptor: int) -> None:
            _deliver(known)

        def closed(_error: object = None) -> None:
            """Does nothing, as only fencelock closes the descriptor."""

        self._listener = hub.add(hub.READ, self.native.fileno(), readable, closed, closed)

    def new_wait(self) -> Wait:
        event = self._new_event()
        return Wait(event.wait, event.send)

    def forget(self) -> None:
        hub = self._hub()
        if hub is not None:
            hub.remove(self._listener)


def _deliver(known: Callable[[], Hub | None]) -> None:
    hub = known()
    if hub is not None:
        hub.deliver()


_hubs: WeakKeyDictionary[Any, Hub] = WeakKeyDictionary()
"""Our hubs, by the libraries' own ones."""


def _library() -> tuple[Callable[[Any], Hub], Any, Any] | None:
    """Returns our class for the calling thread's hub, the hub, and the hub's greenlet."""
    gevent = sys.modules.get("gevent.hub")
    if gevent is not None:
        hub = sys.modules["gevent._hub_local"].get_hub_if_exists()
        if hub is None and _gevent_will_run_this_thread(gevent):
            hub = gevent.get_hub()
        if hub is not None:
            return GeventHub, hub, hub
    eventlet = sys.modules.get("eventlet.hubs")
    hub = getattr(getattr(eventlet, "_threadlocal", None), "hub", None)
    return None if hub is None else (EventletHub, hub, hub.greenlet)


def _gevent_will_run_this_thread(gevent: Any) -> bool:  # noqa: ANN401
    """Whether this is the main thread after `monkey.patch_all()`, before anything has waited."""
    monkey = sys.modules.get("gevent.monkey")
    return (
        monkey is not None
        and monkey.is_module_patched("threading")
        and gevent.get_thread_ident() == gevent.MAIN_THREAD_IDENT
    )


def here() -> Hub | None:
    """Returns the hub for the calling greenlet's waits; None: the thread may block."""
    # Both libraries use this module.
    greenlet = sys.modules.get("greenlet")
    library = None if greenlet is None else _library()
    if greenlet is None or library is None:
        return None
    kind, hub, runs = library
    if greenlet.getcurrent() is runs:
        # This is a callback of the hub, which can't switch to another greenlet.
        return None
    known = _hubs.get(hub)
    if known is None:
        # gevent keeps the remains of hubs whose threads have ended.
        for other in [other for other in _hubs if getattr(other, "loop", other) is None]:
            del _hubs[other]
        known = _hubs[hub] = kind(hub)
    return known


def in_hub() -> bool:
    """Whether this is a callback of the hub. While it waits, no greenlet runs."""
    greenlet = sys.modules.get("greenlet")
    library = None if greenlet is None else _library()
    return greenlet is not None and library is not None and greenlet.getcurrent() is library[2]


def greenlet() -> object:
    """Returns the calling greenlet; None for a thread's first one, and without a hub."""
    module = sys.modules.get("greenlet")
    if module is None or _library() is None:
        return None
    current = module.getcurrent()
    return None if current.parent is None else current


def start_daemon(run: Callable[[], object], name: str) -> threading.Thread | None:
    """Starts a thread, or a greenlet if a hub runs the caller. Returns it, if it can be joined.

    Raises:
        RuntimeError: The system has too many threads, or the interpreter is exiting.
    """
    start = _start_new_thread()
    if start is not None:
        start(run, ())
        return None
    thread = threading.Thread(target=run, name=name, daemon=True)
    # Free-threaded Python would give the thread the caller's context, such as that of a request.
    Context().run(thread.start)
    return thread


def join(thread: threading.Thread, seconds: float) -> None:
    """Waits for the end of a thread of `start_daemon`, for so many seconds at most."""
    # From Python 3.13 on, eventlet's `join` raises when the time is over.
    eventlet = sys.modules.get("eventlet.timeout")
    errors = [] if eventlet is None else [eventlet.Timeout]
    with suppress(*errors):
        thread.join(seconds)


def sleep_in_background(seconds: float) -> None:
    """Pauses a thread or a greenlet of `start_daemon`."""
    if greenlet() is None:
        time.sleep(seconds)
    elif isinstance(here(), GeventHub):
        # Without a `ref`, `gevent.wait()` does not wait for it.
        sys.modules["gevent"].sleep(seconds, ref=False)
    else:
        sys.modules["eventlet"].sleep(seconds)


def _start_new_thread() -> Callable[..., object] | None:
    """Returns a function that starts a real thread, if `threading` would start a greenlet."""
    if here() is not None:
        return None
    monkey = sys.modules.get("gevent.monkey")
    if monkey is not None and monkey.is_module_patched("threading"):
        start: Callable[..., object] = monkey.get_original("_thread", "start_new_thread")
        return start
    patcher = sys.modules.get("eventlet.patcher")
    if patcher is not None and patcher.is_monkey_patched("thread"):
        start = patcher.original("_thread").start_new_thread
        return start
    return None


@_forks.after_fork
def _after_fork() -> None:
    for hub in list(_hubs.values()):
        hub.forget()
    _hubs.clear()
