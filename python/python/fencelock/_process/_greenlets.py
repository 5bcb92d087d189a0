"""Support for gevent and eventlet: waits that block only the calling greenlet.

A blocking call would stop the hub (the library's event loop), and with it the greenlet that could
end the wait. So an operation starts asynchronously, as in asyncio, and the hub watches a descriptor
for its completion. Threads without a hub, such as gevent's thread pool, block as usual. Programs
without a hub only pay for lookups in `sys.modules`.
"""

from __future__ import annotations

import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from importlib import import_module
from typing import Any, Final
from weakref import WeakKeyDictionary, ref

from fencelock import _native
from fencelock._process import _forks
from fencelock._process._completions import BeginOperation, CompletionQueue
from fencelock._process._leases import SuspendedWaits

SHORTEST_TIMER: Final = 0.001
"""The shortest time, in seconds, for which gevent on libuv starts a timer without a warning."""


class Waiter:
    """Suspends one greenlet until its operation completes."""

    __slots__ = ("_pause", "_wake", "failure", "is_complete", "result")

    def __init__(self, pause: Callable[..., object], wake: Callable[[], object]) -> None:
        self._pause, self._wake = pause, wake
        self.is_complete = False
        self.result: Any = None
        self.failure: BaseException | None = None

    def pause(self) -> None:
        """Lets other greenlets run until the operation has completed."""
        while not self.is_complete:
            self._pause()

    def done(self) -> bool:
        """Always False: a greenlet that stops waiting unregisters its waiter instead."""
        return False

    def set_result(self, result: object) -> None:
        """Wakes the greenlet with a result."""
        self.is_complete, self.result = True, result
        self._wake()

    def set_exception(self, failure: BaseException) -> None:
        """Wakes the greenlet with a failure."""
        self.is_complete, self.failure = True, failure
        self._wake()


class Hub(CompletionQueue[Waiter]):
    """Runs engine operations for the greenlets of one thread."""

    __slots__ = ("waits",)

    def __init__(self) -> None:
        super().__init__()
        self.waits = SuspendedWaits()

    def new_waiter(self) -> Waiter:
        """Creates a waiter from the event class of gevent or eventlet."""
        raise NotImplementedError

    def stop_watching(self) -> None:
        """Stops watching the descriptor, which is closed in a forked child."""
        raise NotImplementedError

    def run[*Ts](self, begin: BeginOperation[*Ts], *args: *Ts) -> Any:  # noqa: ANN401
        """Runs an operation and returns its result. A `kill` or a `Timeout` cancels it cleanly."""
        result = self.finish(*self.begin(begin, *args))
        # The greenlet may resume long after the grant, so the engine decides whether the lease is
        # still usable or the acquire must continue.
        while isinstance(result, _native.Lease) and not result.accept():
            result = self.finish(*self.begin(result.begin_resume))
        return result

    def begin[*Ts](self, begin: BeginOperation[*Ts], *args: *Ts) -> tuple[int, Waiter, object]:
        """Starts an operation. Pass the returned tuple to `finish` to wait for it."""
        operation_id, waiter = next(self.operation_ids), self.new_waiter()
        operation = begin(self.native, operation_id, *args)
        if operation is True:
            waiter.is_complete = True
        else:
            self.receivers[operation_id] = waiter
        if self.native.take_unsent():
            self.native.flush()
        return operation_id, waiter, operation

    def finish(self, operation_id: int, waiter: Waiter, operation: object) -> Any:  # noqa: ANN401
        """Waits for an operation's result. If interrupted, cancels it and releases any lease."""
        try:
            waiter.pause()
        except BaseException:
            self.receivers.pop(operation_id, None)
            if isinstance(operation, _native.Operation):
                operation.cancel()
            if isinstance(waiter.result, _native.Lease):
                waiter.result.give_back()
            raise
        if waiter.failure is not None:
            raise waiter.failure
        return waiter.result

    def next_event(self) -> _native._Event | None:
        """Like `_native.next_event`, but blocks only the calling greenlet."""
        event: _native._Event | None = self.run(_native.begin_next_event)
        return event


class GeventHub(Hub):
    """A hub of gevent."""

    __slots__ = ("_active_waits", "_new_event", "_ref_watcher", "_watcher")

    def __init__(self, hub: Any) -> None:  # noqa: ANN401
        super().__init__()
        self._new_event = import_module("gevent.event").Event
        self._active_waits = 0
        # A watcher with `ref` keeps gevent's loop alive, so `finish` sets it only during a wait.
        self._watcher = hub.loop.io(self.native.fileno(), 1, ref=False)
        # With libuv, the watcher wraps a parent watcher, and only the parent's `ref` has an effect.
        self._ref_watcher = getattr(self._watcher, "_watcher_ref", None) or self._watcher
        self._ref_watcher.ref = False
        self._watcher.start(_deliver, ref(self))

    def new_waiter(self) -> Waiter:
        event = self._new_event()
        return Waiter(event.wait, event.set)

    def stop_watching(self) -> None:
        self._watcher.stop()
        self._watcher.close()

    def finish(self, operation_id: int, waiter: Waiter, operation: object) -> Any:  # noqa: ANN401
        self._active_waits += 1
        self._ref_watcher.ref = True
        try:
            return super().finish(operation_id, waiter, operation)
        finally:
            self._active_waits -= 1
            self._ref_watcher.ref = self._active_waits > 0

    def next_event(self) -> _native._Event | None:
        # Wait without `ref`, so that `gevent.wait()` does not block until the next log record.
        event: _native._Event | None = super().finish(*self.begin(_native.begin_next_event))
        return event


class EventletHub(Hub):
    """A hub of eventlet."""

    __slots__ = ("_hub", "_listener", "_new_event")

    def __init__(self, hub: Any) -> None:  # noqa: ANN401
        super().__init__()
        self._new_event = import_module("eventlet.event").Event
        self._hub = ref(hub)
        our_hub = ref(self)

        def on_readable(_descriptor: int) -> None:
            _deliver(our_hub)

        def on_closed(_error: object = None) -> None:
            """Does nothing, as only fencelock closes the descriptor."""

        self._listener = hub.add(hub.READ, self.native.fileno(), on_readable, on_closed, on_closed)

    def new_waiter(self) -> Waiter:
        event = self._new_event()
        return Waiter(event.wait, event.send)

    def stop_watching(self) -> None:
        hub = self._hub()
        if hub is not None:
            hub.remove(self._listener)


def _deliver(our_hub: Callable[[], Hub | None]) -> None:
    hub = our_hub()
    if hub is not None:
        hub.deliver()


_hubs: WeakKeyDictionary[Any, Hub] = WeakKeyDictionary()
"""Maps each gevent or eventlet hub to our `Hub` for it."""


def _find_hub() -> tuple[Callable[[Any], Hub], Any, Any] | None:
    """Returns (our `Hub` class, the library's hub, its greenlet), if this thread has a hub."""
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


def current_hub() -> Hub | None:
    """Returns the hub for the calling greenlet's waits; None: the thread may block."""
    has_library = "gevent.hub" in sys.modules or "eventlet.hubs" in sys.modules
    if not has_library or (library := _find_hub()) is None:
        return None
    hub_class, hub, hub_greenlet = library
    if sys.modules["greenlet"].getcurrent() is hub_greenlet:
        # The caller is a callback of the hub, which can't switch to another greenlet.
        return None
    our_hub = _hubs.get(hub)
    if our_hub is None:
        # gevent keeps the hubs of ended threads alive, without their loop. Drop those.
        for other in [other for other in _hubs if getattr(other, "loop", other) is None]:
            del _hubs[other]
        our_hub = _hubs[hub] = hub_class(hub)
    return our_hub


def call[*Ts, ResultT](
    block: Callable[[*Ts], ResultT], begin: BeginOperation[*Ts], *args: *Ts
) -> ResultT:
    """Runs an engine operation by `block`, or under a hub by `begin`, so that other greenlets run.

    Acquires and releases make this choice inline, as one more call would slow down a free lock.
    """
    hub = current_hub()
    result: ResultT = block(*args) if hub is None else hub.run(begin, *args)
    return result


def is_hub_callback() -> bool:
    """Whether the caller is a callback of the hub. While it blocks, no greenlet runs."""
    greenlet = sys.modules.get("greenlet")
    library = None if greenlet is None else _find_hub()
    return greenlet is not None and library is not None and greenlet.getcurrent() is library[2]


def waits_of_this_thread() -> SuspendedWaits:
    """Returns the acquires in which the greenlets of this thread's hub are suspended."""
    library = _find_hub()
    hub = None if library is None else _hubs.get(library[1])
    return SuspendedWaits() if hub is None else hub.waits


def current_greenlet() -> object:
    """Returns the calling greenlet; None in a thread's main greenlet, or if there is no hub."""
    module = sys.modules.get("greenlet")
    if module is None or _find_hub() is None:
        return None
    current = module.getcurrent()
    return None if current.parent is None else current


def start_daemon(run: Callable[[], object], name: str) -> threading.Thread | None:
    """Starts a thread, or a greenlet if a hub runs the caller. Returns it, if it can be joined.

    Raises:
        RuntimeError: The system has too many threads, or the interpreter is exiting.
    """
    start = _real_thread_starter()
    if start is not None:
        start(run, ())
        return None
    thread = threading.Thread(target=run, name=name, daemon=True)
    # Free-threaded Python would give the thread the caller's context, such as that of a request.
    Context().run(thread.start)
    return thread


def join(thread: threading.Thread, seconds: float) -> None:
    """Waits up to `seconds` for a thread from `start_daemon` to end."""
    # eventlet's `join` raises on a timeout.
    eventlet = sys.modules.get("eventlet.timeout")
    errors = [] if eventlet is None else [eventlet.Timeout]
    with suppress(*errors):
        thread.join(seconds)


def sleep_in_background(seconds: float) -> None:
    """Sleeps in a thread or greenlet that `start_daemon` started."""
    if current_greenlet() is None:
        time.sleep(seconds)
    elif isinstance(current_hub(), GeventHub):
        # With `ref=False`, `gevent.wait()` does not wait for this sleep.
        sys.modules["gevent"].sleep(seconds, ref=False)
    else:
        sys.modules["eventlet"].sleep(seconds)


def _real_thread_starter() -> Callable[..., object] | None:
    """Returns a function that starts a real thread, if `threading` would start a greenlet."""
    if current_hub() is not None:
        return None
    monkey, patcher = sys.modules.get("gevent.monkey"), sys.modules.get("eventlet.patcher")
    start = None
    if monkey is not None and monkey.is_module_patched("threading"):
        start = monkey.get_original("_thread", "start_new_thread")
    elif patcher is not None and patcher.is_monkey_patched("thread"):
        start = patcher.original("_thread").start_new_thread
    return start


@_forks.after_fork
def _after_fork() -> None:
    for hub in list(_hubs.values()):
        hub.stop_watching()
    _hubs.clear()
