from __future__ import annotations
import os
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from types import MappingProxyType
from typing import Final, Literal, TypeAlias
from fencelock import _native
from fencelock._arguments._options import check_callback
from fencelock._process import _events, _forks, _greenlets
__all__ = ['INSTRUMENTS', 'Instrument', 'Listener', 'Series', 'flush', 'subscribe']

@dataclass(frozen=True, slots=True)
class Instrument:
    name: str
    kind: Literal['counter', 'level', 'histogram']
    unit: str
    description: str
    buckets: tuple[float, ...]

@dataclass(frozen=True, slots=True)
class Series:
    name: str
    attributes: Mapping[str, str]
    values: tuple[float, ...]
Listener: TypeAlias = Callable[[Sequence[Series]], object]
INSTRUMENTS: Final[Mapping[str, Instrument]] = MappingProxyType({name: Instrument(name, kind, unit, description, tuple(buckets)) for name, kind, unit, description, buckets in _native.instruments()})
_COLLECT_INTERVAL: Final = 1.0
_LISTENER_TIMEOUT: Final = 1.0

@dataclass(eq=False, slots=True)
class _Subscription:
    listener: Listener
    missed: Sequence[Series]
    is_failing: bool = False
_subscriptions: list[_Subscription] = []
_mutex = threading.RLock()
_is_collecting = False
_collector_token: object = None
_zero_counters: dict[object, Series] = {}

def subscribe(listener: Listener) -> Callable[[], None]:
    ...

def flush() -> None:
    ...

@_events.at_exit
def _flush_unless_stuck() -> None:
    ...

def _unsubscribe(subscription: _Subscription) -> None:
    ...

def _collect() -> None:
    ...

def _call_listener(subscription: _Subscription, collected: Sequence[Series]) -> None:
    ...

@_events.at_start
def _start_collector() -> None:
    ...

def _run_collector(token: object) -> None:
    ...

@_events.at_stop
def _stop_collector() -> None:
    ...

def _before_fork() -> None:
    ...

def _after_fork_in_parent() -> None:
    ...

@_forks.after_fork
def _after_fork_in_child() -> None:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent)
