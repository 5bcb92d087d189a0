"""The thread that runs callbacks and writes log records.

The engine's threads never enter the interpreter. They put events on a queue, which this thread
reads. The thread starts at its first use, and again in a forked child. After gevent or eventlet
have patched `threading`, it is a greenlet, so callbacks and log handlers may use patched locks.
"""

from __future__ import annotations

import itertools
import logging
import sys
import threading
import traceback
from collections import deque
from collections.abc import Callable, Generator
from typing import TYPE_CHECKING
from weakref import WeakValueDictionary

from fencelock import _native
from fencelock._process import _forks, _greenlets
from fencelock._secrets import hide_in_record

if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase
    from fencelock._scopes._held_sets import LossNotice


logger = logging.getLogger("fencelock")
logger.addFilter(hide_in_record)

started_generation = 0
"""The fork generation in which the event thread was started; 0 if it is not running."""

_thread: threading.Thread | None = None
_start_tickets = itertools.count()
_has_start_failed = False
"""Whether the last start of the thread failed. Only the first failure in a row is logged."""
_watched_leases: WeakValueDictionary[int, LeaseBase] = WeakValueDictionary()
"""The leases that have `on_lost` callbacks, by callback id."""
_set_notices: dict[int, LossNotice] = {}
"""The `on_lost` callbacks of `Leases`, by callback id, until no further loss can be reported."""
_start_hooks: list[Callable[[], None]] = []
_exit_hooks: list[Callable[[], None]] = []
_stop_hooks: list[Callable[[], None]] = []


def at_start(function: Callable[[], None]) -> Callable[[], None]:
    """Registers a hook for `start`, which also runs at the first use of a lock after a fork."""
    _start_hooks.append(function)
    return function


def at_exit(function: Callable[[], None]) -> Callable[[], None]:
    """Registers an exit hook. It runs before any `atexit` handler older than fencelock's import."""
    _exit_hooks.append(function)
    return function


def at_stop(function: Callable[[], None]) -> Callable[[], None]:
    """Registers a hook that runs at exit, after all clients have been closed."""
    _stop_hooks.append(function)
    return function


def start() -> None:
    """Starts the event thread, unless it is running. If that fails, the next call retries."""
    global started_generation, _thread, _has_start_failed
    generation = _forks.check_for_fork()
    _sync_log_level()
    for function in _start_hooks:
        function()
    # Only the first caller draws ticket 0. Unlike a mutex, the counter can't be inherited locked by
    # a forked child.
    if started_generation or next(_start_tickets) > 0:
        return
    try:
        _thread = _greenlets.start_daemon(_dispatch_events, "fencelock-events")
    except RuntimeError as error:
        # The system may be out of threads for a moment. Locks work without the event thread.
        _reset_thread_state()
        if not _has_start_failed:
            _has_start_failed = True
            logger.warning(
                "fencelock can't start its thread for callbacks and logs, and will try again: %s",
                error,
            )
    else:
        started_generation, _has_start_failed = generation, False


def run_exit_hooks() -> None:
    """Runs the hooks registered with `at_exit`."""
    for function in _exit_hooks:
        function()


def stop() -> None:
    """Runs the `at_stop` hooks, and gives the event thread up to 1 s to drain its queue and end."""
    _forks.check_for_fork()
    for function in _stop_hooks:
        function()
    _native.stop_events()
    if _thread is not None and _thread is not threading.current_thread():
        _greenlets.join(_thread, 1)


def watch_lease(lease: LeaseBase, callback_id: int) -> None:
    """Arranges for the lease's callback with this id to run when the lease is lost."""
    # Start first: if the acquire has found every descriptor closed, that clears the table.
    start()
    _watched_leases[callback_id] = lease


def watch_set(notice: LossNotice, callback_id: int) -> None:
    """Arranges for `notice` to deliver a set's losses at each "lost" event with this id."""
    start()
    _set_notices[callback_id] = notice


def _dispatch_events() -> None:
    try:
        while (event := _next_event()) is not None:
            try:
                if event[0] == "lost":
                    _notify_lost(event[1])
                else:
                    _log(*event[1:])
            except Exception:
                # One of the program's log handlers raised. Later callbacks must still run.
                traceback.print_exc()
    except BaseException:
        # A handler called `sys.exit`, or the program killed every greenlet. Allow a restart.
        _reset_thread_state()
        raise


def _next_event() -> _native._Event | None:
    hub = _greenlets.current_hub()
    return _native.next_event() if hub is None else hub.next_event()


def _notify_lost(callback_id: int) -> None:
    lease = _watched_leases.pop(callback_id, None)
    if lease is not None:
        lease._run_callback(callback_id)
    elif (notice := _set_notices.get(callback_id)) is not None:
        if not notice.deliver():
            _set_notices.pop(callback_id, None)
    elif (newer := sys.modules.get(__name__)) is not None and vars(newer) is not globals():
        # Coverage tools import a package twice, and the threads of both copies read one queue.
        newer._notify_lost(callback_id)


def run_callback[LeaseT: LeaseBase](callback: Callable[[LeaseT], object], lease: LeaseT) -> None:
    """Calls an `on_lost` callback, and logs any exception that it raises."""
    try:
        result = callback(lease)
        if isinstance(result, Generator):
            # The callback is a generator function, so its body has not run yet.
            deque(result, maxlen=0)
    except BaseException:
        logger.exception(
            "on_lost of lock %r failed", lease.name, extra=log_extra(lease.name, fence=lease.fence)
        )


def log_extra(lock: str | None, **fields: object) -> dict[str, object]:
    """Builds the `extra` of a log record, in the same form as the engine's records."""
    return {"fencelock": fields if lock is None else {"lock": lock, **fields}}


def _is_number(name: str, text: str) -> bool:
    """Whether a field of one of the engine's log records should be converted to int."""
    return (name == "fence" or name.endswith("_ms")) and text.isdecimal()


def _log(level: int, message: str, raw_fields: list[tuple[str, str]]) -> None:
    fields = {name: int(text) if _is_number(name, text) else text for name, text in raw_fields}
    details = ", ".join(f"{name}={value!r}" for name, value in fields.items())
    text = f"{message} ({details})" if details else message
    logger.log(level, "%s", text, extra={"fencelock": fields})
    _sync_log_level()


def log_now(events: list[_native._LogEvent]) -> None:
    """Logs the records of a release on the caller's thread.

    A worker's child, as in RQ, calls `os._exit` right after its job, before the event thread runs.
    """
    for event in events:
        try:
            _log(*event[1:])
        except Exception:
            # One of the program's log handlers raised, but the release has succeeded.
            traceback.print_exc()


def _sync_log_level() -> None:
    """Sets the engine's log level to that of the logger."""
    level = logger.getEffectiveLevel()
    _native.forward_log(level if logger.isEnabledFor(level) else logging.CRITICAL)


def _reset_thread_state() -> None:
    global started_generation, _thread, _start_tickets
    started_generation, _thread, _start_tickets = 0, None, itertools.count()


@_forks.after_fork
def _after_fork() -> None:
    _reset_thread_state()
    _watched_leases.clear()
    _set_notices.clear()
