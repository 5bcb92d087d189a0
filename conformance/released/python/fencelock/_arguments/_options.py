from __future__ import annotations
import functools
import inspect
import math
import os
import reprlib
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final, TypeAlias, TypeVar
from fencelock import _native
from fencelock.errors import InvalidArgumentError
Duration: TypeAlias = int | float | timedelta
Pem: TypeAlias = str | os.PathLike[str] | bytes
TlsParts: TypeAlias = tuple[str | bytes | None, str | bytes | None, str | bytes | None, str | None, str | None, bool | None]
DEFAULT_GROUP: Final = 'default'

class _DefaultTtl(float):
    __slots__ = ()

    def __repr__(self) -> str:
        ...

    def __str__(self) -> str:
        ...
DEFAULT_TTL: Final[float] = _DefaultTtl(_native.DEFAULT_TTL)
_repr = reprlib.Repr()
_repr.maxstring = _repr.maxother = _repr.maxlong = 200

def short_repr(value: object) -> str:
    ...

def to_seconds(value: Duration, name: str) -> float:
    ...

def _to_float(value: float) -> float:
    ...

def optional_seconds(value: Duration | None, name: str) -> float | None:
    ...

def check_bool(value: bool, name: str) -> bool:
    ...

def check_count(value: int, name: str, minimum: int=0) -> int:
    ...

def check_fence(value: int) -> int:
    ...

def timeout_seconds(timeout: Duration | None) -> float | None:
    ...

def check_str(value: object, name: str) -> str:
    ...

def check_name(value: object) -> str:
    ...

def check_url(value: object) -> str:
    ...

def optional_str(value: str | None, name: str) -> str | None:
    ...

def _check_named_text(value: str, name: str) -> str:
    ...
LOCK_OPTIONS: Final[dict[str, tuple[object, Callable[[Any, str], object]]]] = {'ttl': (DEFAULT_TTL, to_seconds), 'renew': (True, check_bool), 'max_hold': (None, to_seconds), 'label': ('', _check_named_text), 'group': (DEFAULT_GROUP, _check_named_text), 'min_replicas': (0, check_count), 'shared': (False, check_bool), 'slots': (None, functools.partial(check_count, minimum=1)), 'linger': (None, to_seconds), 'confirm_release': (True, check_bool), 'outlast_outage': (False, check_bool)}

@dataclass(frozen=True, slots=True)
class LockOptions:
    ttl: float
    renew: bool
    max_hold: float | None
    label: str
    group: str
    min_replicas: int
    shared: bool
    slots: int | None
    linger: float | None
    confirm_release: bool
    outlast_outage: bool
    native: _native.Settings

def _is_default(value: object, default: object) -> bool:
    ...

@functools.lru_cache(maxsize=128, typed=True)
def _convert_lock_options(*given: object) -> LockOptions:
    ...

def lock_options(*given: Any) -> LockOptions:
    ...
CallbackT = TypeVar('CallbackT', bound=Callable[..., object])

def deferred_kind(value: object) -> str | None:
    ...

def check_callback(value: CallbackT, name: str, *, allow: str | None=None) -> CallbackT:
    ...

def check_on_lost(value: CallbackT) -> CallbackT:
    ...

def optional_pem(value: Pem | None, name: str) -> str | bytes | None:
    ...

def tls_parts(ca: Pem | None, cert: Pem | None, key: Pem | None, server_name: str | None, min_version: str | None, danger_accept_invalid_certs: bool | None) -> TlsParts:
    ...
