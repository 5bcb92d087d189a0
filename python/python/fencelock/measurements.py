"""The metrics of this process's clients, for use with any metrics library.

    >>> import fencelock
    >>> def show(taken):
    ...     for series in taken:
    ...         if series.name == "fencelock.acquires":
    ...             print(series.attributes["fencelock.group"], series.values)
    >>> unsubscribe = fencelock.measurements.subscribe(show)
    >>> with fencelock.connect() as client, client.lock("order-17", group="orders"):
    ...     fencelock.measurements.flush()
    orders (1.0,)
    >>> unsubscribe()

Nothing is measured without a subscriber. `fencelock.otel` is the subscriber for OpenTelemetry.
"""

import os
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final, Literal

from fencelock import _native
from fencelock._arguments._options import check_callback
from fencelock._process import _events, _forks, _greenlets

__all__ = ["INSTRUMENTS", "Instrument", "Listener", "Series", "flush", "subscribe"]


@dataclass(frozen=True, slots=True)
class Instrument:
    """The definition of one metric.

    Attributes:
        name: Its name by OpenTelemetry's conventions, such as `fencelock.wait.duration`.
        kind: A counter only grows, a level rises and falls, and a histogram is a distribution.
        unit: `s` for seconds, `1` for a ratio, or the thing that is counted, in braces.
        description: A one-sentence description.
        buckets: The suggested upper bounds of a histogram, in its unit; empty for other kinds.
    """

    name: str
    kind: Literal["counter", "level", "histogram"]
    unit: str
    description: str
    buckets: tuple[float, ...]


@dataclass(frozen=True, slots=True)
class Series:
    """The measurements of one instrument with the same attributes.

    Attributes:
        name: The instrument's name.
        attributes: Labels such as `fencelock.group`. An instrument always has the same keys.
        values: A counter has one value: its increase since the last collection, which may be 0. A
            level has one value in every collection: its current one. A histogram has its values
            since the last collection, or a random 2,000 of them.
    """

    name: str
    attributes: Mapping[str, str]
    values: tuple[float, ...]


type Listener = Callable[[Sequence[Series]], object]
"""A function that receives the series of each collection. The sequence may be empty."""

INSTRUMENTS: Final[Mapping[str, Instrument]] = MappingProxyType(
    {
        name: Instrument(name, kind, unit, description, tuple(buckets))
        for name, kind, unit, description, buckets in _native.instruments()
    }
)
"""Every instrument, by its name."""

_COLLECT_INTERVAL: Final = 1.0
"""The seconds between two collections."""

_LISTENER_TIMEOUT: Final = 1.0
"""How many seconds a fork, an exit or an export waits for a slow listener."""


@dataclass(eq=False, slots=True)
class _Subscription:
    listener: Listener
    missed: Sequence[Series]
    """Earlier series that the listener receives together with its first collection."""
    is_failing: bool = False


_subscriptions: list[_Subscription] = []
_mutex = threading.RLock()
"""Held during a collection, so that listeners run one at a time and see levels in order."""
_is_collecting = False
_collector_token: object = None
"""Identifies the current collector thread. A thread that was started with another token exits."""
_zero_counters: dict[object, Series] = {}
"""The counters that the engine initialized to 0. It reports each once, so they are kept for
listeners that subscribe later.
"""


def subscribe(listener: Listener) -> Callable[[], None]:
    """Calls a function with the measurements of all clients: each second, and at the exit.

    Leases and waits that began before the first subscription are not counted. A forked child keeps
    the subscriptions, and reports only its own locks.

    Args:
        listener: A function that returns quickly. It runs on a thread of fencelock, or in `flush`,
            and never concurrently. Its exceptions are logged. It must not wait for a lock, as
            `flush` and the exit wait for it.

    Returns:
        A function that flushes and ends the subscription. Further calls of it do nothing.

    Raises:
        InvalidArgumentError: The listener is not a plain function.
    """
    check_callback(listener, "the listener")
    _forks.check_for_fork()
    with _mutex:
        # Deliver pending measurements to the existing subscribers before adding the new one.
        _collect()
        subscription = _Subscription(listener, tuple(_zero_counters.values()))
        _subscriptions.append(subscription)
        _native.keep_measurements(True)
    _start_collector()
    return lambda: _unsubscribe(subscription)


def flush() -> None:
    """Passes the measurements to the listeners now. Inside a listener, it does nothing."""
    _forks.check_for_fork()
    with _mutex:
        _collect()


@_events.at_exit
def _flush_unless_stuck() -> None:
    """Like `flush`, but gives up after a timeout, as a listener may be waiting for the caller."""
    _forks.check_for_fork()
    mutex = _mutex
    if mutex.acquire(timeout=_LISTENER_TIMEOUT):
        try:
            _collect()
        finally:
            mutex.release()


def _unsubscribe(subscription: _Subscription) -> None:
    global _collector_token
    _forks.check_for_fork()
    with _mutex:
        if subscription in _subscriptions:
            _collect()
        # The listener may have unsubscribed itself during that collection.
        with suppress(ValueError):
            _subscriptions.remove(subscription)
        if not _subscriptions:
            _native.keep_measurements(False)
            _collector_token = None
            _zero_counters.clear()


def _collect() -> None:
    """Takes the engine's measurements, and calls each listener. The caller holds `_mutex`."""
    global _is_collecting
    if _is_collecting or not _subscriptions:
        return
    try:
        _is_collecting = True
        collected = tuple(
            Series(name, MappingProxyType(dict(attributes)), tuple(values))
            for name, attributes, values in _native.take_measurements()
        )
        for series in collected:
            if series.values == (0,) and INSTRUMENTS[series.name].kind == "counter":
                _zero_counters[series.name, *series.attributes.values()] = series
        for subscription in _subscriptions.copy():
            if subscription in _subscriptions:
                _call_listener(subscription, collected)
    finally:
        _is_collecting = False


def _call_listener(subscription: _Subscription, collected: Sequence[Series]) -> None:
    missed, subscription.missed = subscription.missed, ()
    try:
        subscription.listener((*missed, *collected))
    except KeyboardInterrupt:
        # Ctrl-C is meant for the caller of `flush`.
        raise
    except BaseException:
        # Neither `sys.exit` nor a `CancelledError` may stop the other listeners. A failing listener
        # is logged once, as it would otherwise add a record each second.
        if not subscription.is_failing:
            _events.logger.exception("a listener of measurements failed")
        subscription.is_failing = True
    else:
        subscription.is_failing = False


@_events.at_start
def _start_collector() -> None:
    """Starts the collector thread if needed. A forked child does so at its first use of a lock."""
    global _collector_token
    if _collector_token is not None or not _subscriptions:
        return
    _collector_token = token = object()
    try:
        _greenlets.start_daemon(lambda: _run_collector(token), "fencelock-measurements")
    except RuntimeError as error:
        _collector_token = None
        _events.logger.warning(
            "fencelock can't start its thread for measurements, and will try again: %s", error
        )


def _run_collector(token: object) -> None:
    while True:
        _greenlets.sleep_in_background(_COLLECT_INTERVAL)
        if _collector_token is not token:
            return
        flush()


@_events.at_stop
def _stop_collector() -> None:
    global _collector_token
    _collector_token = None
    _flush_unless_stuck()


def _before_fork() -> None:
    # A listener may hold mutexes of its library, and the child would inherit them locked.
    _mutex.acquire(timeout=_LISTENER_TIMEOUT)


def _after_fork_in_parent() -> None:
    # The wait for the mutex may have timed out.
    with suppress(RuntimeError):
        _mutex.release()


@_forks.after_fork
def _after_fork_in_child() -> None:
    global _is_collecting, _mutex, _collector_token
    _is_collecting, _mutex, _collector_token = False, threading.RLock(), None
    _zero_counters.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent)
