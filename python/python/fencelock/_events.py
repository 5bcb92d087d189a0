"""The thread that runs callbacks and writes log records.

The engine's threads never enter the interpreter. They put events on a queue, which this thread
reads. The thread starts at its first use, and again in a forked child. After gevent or eventlet
have patched `threading`, it is a greenlet, so callbacks and log handlers may use their locks.
"""

from __future__ import annotations

import itertools
import logging
import threading
import traceback
from collections import deque
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING, TypeVar
from weakref import WeakValueDictionary

from fencelock import _forks, _green, _native

if TYPE_CHECKING:
    from fencelock._shared import LeaseBase
    from fencelock.lease import Lease

LeaseT = TypeVar("LeaseT", bound="LeaseBase")

logger = logging.getLogger("fencelock")

running = 0
"""The engine's number of the process that started the thread. A forked child has another number. 0:
the thread was not started."""

_thread: threading.Thread | None = None
_ticket = itertools.count()
_watched: WeakValueDictionary[int, Lease] = WeakValueDictionary()
_starting: list[Callable[[], None]] = []
_exiting: list[Callable[[], None]] = []
_stopping: list[Callable[[], None]] = []


def at_start(function: Callable[[], None]) -> Callable[[], None]:
    """Decorates a function that `start` calls, so also the first use of a lock after a fork."""
    _starting.append(function)
    return function


def at_exit(function: Callable[[], None]) -> Callable[[], None]:
    """Decorates a function that is called before the exit handlers from before our import."""
    _exiting.append(function)
    return function


def at_stop(function: Callable[[], None]) -> Callable[[], None]:
    """Decorates a function that is called at the exit, after all clients were closed."""
    _stopping.append(function)
    return function


def start() -> None:
    """Starts the thread, unless it runs. If that fails, the next call tries again."""
    global running, _thread
    process = _forks.notice()
    _follow_level()
    for function in _starting:
        function()
    # This is atomic, and uses no mutex that a forked child could inherit locked.
    if running or next(_ticket) > 0:
        return
    try:
        _thread = _green.start_daemon(_run, "fencelock-events")
    except RuntimeError as error:
        # The system may have too many threads for a moment. Locks work without this thread.
        _begin_anew()
        logger.warning(
            "fencelock can't start its thread for callbacks and logs, and will try again: %s", error
        )
    else:
        running = process


def begin_exit() -> None:
    """Calls the functions of `at_exit`."""
    for function in _exiting:
        function()


def stop() -> None:
    """Ends the thread after the events on the queue, in 1 s at most."""
    _forks.notice()
    for function in _stopping:
        function()
    _native.stop_events()
    if _thread is not None and _thread is not threading.current_thread():
        _green.join(_thread, 1)


def watch(lease: Lease, number: int) -> None:
    """Calls `lease._lost` with this number when the lease is lost."""
    _watched[number] = lease
    start()


def _run() -> None:
    try:
        while (event := _next()) is not None:
            try:
                if event[0] == "lost":
                    _tell(event[1])
                else:
                    _log(*event[1:])
            except Exception:
                # A log handler of the program failed. Callbacks must go on.
                traceback.print_exc()
    except BaseException:
        # A handler exited, or the program killed every greenlet.
        _begin_anew()
        raise


def _next() -> _native._Event | None:
    hub = _green.here()
    return _native.next_event() if hub is None else hub.next_event()


def _tell(number: int) -> None:
    lease = _watched.pop(number, None)
    if lease is not None:
        lease._lost(number)


def call(callback: Callable[[LeaseT], object], lease: LeaseT) -> None:
    """Calls a callback, and logs its exception."""
    try:
        answer = callback(lease)
        if isinstance(answer, Generator):
            # The function has a `yield`, so its body has not run yet.
            deque(answer, maxlen=0)
    except BaseException:
        logger.exception(
            "on_lost of lock %r failed", lease.name, extra=about(lease.name, fence=lease.fence)
        )


def about(lock: str | None, **fields: object) -> dict[str, object]:
    """Makes the `extra` of a log record, as the engine's records have it."""
    return {"fencelock": fields if lock is None else {"lock": lock, **fields}}


def _is_number(name: str, text: str) -> bool:
    return (name == "fence" or name.endswith("_ms")) and text.isdecimal()


def _log(level: int, message: str, texts: list[tuple[str, str]]) -> None:
    fields = {name: int(text) if _is_number(name, text) else text for name, text in texts}
    shown = ", ".join(f"{name}={value!r}" for name, value in fields.items())
    text = f"{message} ({shown})" if shown else message
    logger.log(level, "%s", text, extra={"fencelock": fields})
    _follow_level()


def _follow_level() -> None:
    """Sets the engine's log level to that of the logger."""
    level = logger.getEffectiveLevel()
    _native.forward_log(level if logger.isEnabledFor(level) else logging.CRITICAL)


def _begin_anew() -> None:
    global running, _thread, _ticket
    running, _thread, _ticket = 0, None, itertools.count()


@_forks.after_fork
def _after_fork() -> None:
    _begin_anew()
    _watched.clear()
