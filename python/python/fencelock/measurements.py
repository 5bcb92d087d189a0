"""What the clients of this process measure, for any library of metrics.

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

from __future__ import annotations

import os
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final, Literal, TypeAlias

from fencelock import _events, _forks, _green, _native
from fencelock._options import callback

__all__ = ["INSTRUMENTS", "Instrument", "Listener", "Series", "flush", "subscribe"]


@dataclass(frozen=True, slots=True)
class Instrument:
    """Something that is measured.

    Attributes:
        name: Its name by OpenTelemetry's conventions, such as `fencelock.wait.duration`.
        kind: A counter only grows, a level rises and falls, and a histogram is a distribution.
        unit: `s`, `1` for a share, or the thing that is counted, in braces.
        description: One sentence for people.
        buckets: The upper bounds that suit a histogram, in its unit; empty for other kinds.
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
        attributes: Texts such as `fencelock.group`. An instrument always has the same keys.
        values: A counter has one value: its growth since the last take, which may be 0. A level
            has one, in every take: its present height. A histogram has its values since the last
            take, or a random 2,000 of them.
    """

    name: str
    attributes: Mapping[str, str]
    values: tuple[float, ...]


Listener: TypeAlias = Callable[[Sequence[Series]], object]
"""A function that gets the series of each take. There may be none."""

INSTRUMENTS: Final[Mapping[str, Instrument]] = MappingProxyType(
    {
        name: Instrument(name, kind, unit, description, tuple(buckets))
        for name, kind, unit, description, buckets in _native.instruments()
    }
)
"""Every instrument, by its name."""

_INTERVAL: Final = 1.0
"""Seconds between two takes."""

_PATIENCE: Final = 1.0
"""How many seconds a fork, an exit or an export waits for a slow listener."""


@dataclass(eq=False, slots=True)
class _Subscription:
    listener: Listener
    missed: Sequence[Series]
    """The series that precede its first take."""
    is_failing: bool = False


_subscriptions: list[_Subscription] = []
_mutex = threading.RLock()
"""It is held during a take, so that listeners hear of levels in order, and one at a time."""
_is_taking = False
_taker: object = None
"""The token of the thread that takes. A thread with another token ends."""
_zeros: dict[object, Series] = {}
"""The counters that the engine began with 0. It says so once, and late listeners need it, too."""


def subscribe(listener: Listener) -> Callable[[], None]:
    """Calls a function with the measurements of all clients: each second, and at the exit.

    Leases and waits that began before the first subscription are not counted. A forked child keeps
    the subscriptions, and reports only its own locks.

    Args:
        listener: A quick function. It runs on a thread of fencelock, or in `flush`, and never twice
            at a time. Its exceptions are logged. It must not wait for a lock, as `flush` and the
            exit wait for it.

    Returns:
        A function that flushes and ends the subscription. Further calls of it do nothing.

    Raises:
        InvalidArgumentError: The listener is not a plain function.
    """
    callback(listener, "the listener")
    _forks.notice()
    with _mutex:
        # Earlier measurements belong to the earlier subscribers.
        _take()
        subscription = _Subscription(listener, tuple(_zeros.values()))
        _subscriptions.append(subscription)
        _native.keep_measurements(True)
    _start()
    return lambda: _unsubscribe(subscription)


def flush() -> None:
    """Passes the measurements to the listeners now. Inside a listener, it does nothing."""
    _forks.notice()
    with _mutex:
        _take()


@_events.at_exit
def _flush_unless_stuck() -> None:
    """As `flush`, for a caller that a listener may be waiting for."""
    _forks.notice()
    mutex = _mutex
    if mutex.acquire(timeout=_PATIENCE):
        try:
            _take()
        finally:
            mutex.release()


def _unsubscribe(subscription: _Subscription) -> None:
    global _taker
    _forks.notice()
    with _mutex:
        if subscription in _subscriptions:
            _take()
        # The listener may have unsubscribed itself in that take.
        with suppress(ValueError):
            _subscriptions.remove(subscription)
        if not _subscriptions:
            _native.keep_measurements(False)
            _taker = None
            _zeros.clear()


def _take() -> None:
    global _is_taking
    if _is_taking or not _subscriptions:
        return
    try:
        _is_taking = True
        taken = tuple(
            Series(name, MappingProxyType(dict(attributes)), tuple(values))
            for name, attributes, values in _native.take_measurements()
        )
        for series in taken:
            if series.values == (0,) and INSTRUMENTS[series.name].kind == "counter":
                _zeros[series.name, *series.attributes.values()] = series
        for subscription in _subscriptions.copy():
            if subscription in _subscriptions:
                _tell(subscription, taken)
    finally:
        _is_taking = False


def _tell(subscription: _Subscription, taken: Sequence[Series]) -> None:
    missed, subscription.missed = subscription.missed, ()
    try:
        subscription.listener((*missed, *taken))
    except KeyboardInterrupt:
        # It is meant for the caller of `flush`.
        raise
    except BaseException:
        # Neither `sys.exit` nor a `CancelledError` may silence the other listeners. A broken one
        # is logged once, as it would fill the log with a record each second.
        if not subscription.is_failing:
            _events.logger.exception("a listener of measurements failed")
        subscription.is_failing = True
    else:
        subscription.is_failing = False


@_events.at_start
def _start() -> None:
    """Starts the taker, if it is needed. A forked child does so at its first use of a lock."""
    global _taker
    if _taker is not None or not _subscriptions:
        return
    _taker = token = object()
    try:
        _green.start_daemon(lambda: _run(token), "fencelock-measurements")
    except RuntimeError as error:
        _taker = None
        _events.logger.warning(
            "fencelock can't start its thread for measurements, and will try again: %s", error
        )


def _run(token: object) -> None:
    while True:
        _green.sleep_in_background(_INTERVAL)
        if _taker is not token:
            return
        flush()


@_events.at_stop
def _stop() -> None:
    global _taker
    _taker = None
    _flush_unless_stuck()


def _before_fork() -> None:
    # A listener may hold mutexes of its library, and the child would inherit them locked.
    _mutex.acquire(timeout=_PATIENCE)


def _in_parent() -> None:
    # The wait for the mutex may have timed out.
    with suppress(RuntimeError):
        _mutex.release()


@_forks.after_fork
def _in_child() -> None:
    global _is_taking, _mutex, _taker
    _is_taking, _mutex, _taker = False, threading.RLock(), None
    _zeros.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent)
