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
_INTERVAL: Final = 1.0
_PATIENCE: Final = 1.0

@dataclass(eq=False, slots=True)
class _Subscription:
    listener: Listener
    missed: Sequence[Series]
    is_failing: bool = False
_subscriptions: list[_Subscription] = []
_mutex = threading.RLock()
_is_taking = False
_taker: object = None
_zeros: dict[object, Series] = {}

def subscribe(listener: Listener) -> Callable[[], None]:
    ...

def flush() -> None:
    ...

def _flush_unless_stuck() -> None:
    ...

def _unsubscribe(subscription: _Subscription) -> None:
    ...

def _take() -> None:
    ...

def _tell(subscription: _Subscription, taken: Sequence[Series]) -> None:
    ...

@_events.at_start
def _start() -> None:
    ...

def _run(token: object) -> None:
    ...

@_events.at_stop
def _stop() -> None:
    ...

def _before_fork() -> None:
    ...

def _in_parent() -> None:
    ...

@_forks.after_fork
def _in_child() -> None:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(before=_before_fork, after_in_parent=_in_parent)
