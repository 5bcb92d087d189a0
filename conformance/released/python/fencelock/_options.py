from __future__ import annotations
import inspect
import math
import os
import reprlib
from collections.abc import Callable
from datetime import timedelta
from typing import Final, TypeAlias, TypeVar
from fencelock.errors import InvalidArgumentError
Duration: TypeAlias = int | float | timedelta
Pem: TypeAlias = str | os.PathLike[str] | bytes
TlsParts: TypeAlias = tuple[str | bytes | None, str | bytes | None, str | bytes | None, str | None, str | None, bool | None]
DEFAULT_GROUP: Final = 'default'
_short = reprlib.Repr()
_short.maxstring = _short.maxother = _short.maxlong = 200

def shown(value: object) -> str:
    ...

def seconds(value: Duration, what: str) -> float:
    ...

def _float(value: float) -> float:
    ...

def optional_seconds(value: Duration | None, what: str) -> float | None:
    ...

def flag(value: bool, what: str) -> bool:
    ...

def whole(value: int, what: str, least: int=0) -> int:
    ...

def time_to_wait(timeout: Duration | None) -> float | None:
    ...

def text(value: object, what: str) -> str:
    ...

def url_text(value: object) -> str:
    ...

def optional_text(value: str | None, what: str) -> str | None:
    ...
CallbackT = TypeVar('CallbackT', bound=Callable[..., object])

def deferred(value: object) -> str | None:
    ...

def callback(value: CallbackT, what: str, *, may_be: str | None=None) -> CallbackT:
    ...

def on_lost(value: CallbackT) -> CallbackT:
    ...

def optional_pem(value: Pem | None, what: str) -> str | bytes | None:
    ...

def tls_parts(ca: Pem | None, cert: Pem | None, key: Pem | None, server_name: str | None, min_version: str | None, danger_accept_invalid_certs: bool | None) -> TlsParts:
    ...
