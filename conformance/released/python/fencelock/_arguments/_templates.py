from __future__ import annotations
import functools
import inspect
import re
from collections.abc import Callable, Collection
from contextlib import suppress
from string import Formatter
from typing import Any
from fencelock._arguments._names import StrictNameFormatter
from fencelock._arguments._signatures import read_signature
from fencelock._arguments._warnings import function_name, warn_once
from fencelock.errors import InvalidArgumentError
LockName = str | Callable[..., str]

def name_function(name: LockName, function: Callable[..., object]) -> Callable[..., str]:
    ...

def job_name_function(name: LockName, signature: inspect.Signature) -> Callable[..., str]:
    ...

def warn_if_template(name: str, function: Callable[..., object], advice: str) -> None:
    ...

def _warn_of_typo(name: str, tag: str, parameters: Collection[str]) -> None:
    ...

def _warn_if_different(name: str, first: dict[str, Any], values: dict[str, Any]) -> None:
    ...

def _escape_tags(template: str, parameters: Collection[str]) -> str:
    ...

def _fields_of(template: str) -> list[str]:
    ...

def _parameter_of(field: str) -> str:
    ...

def _named_parameters(name: str) -> set[str]:
    ...

def _values_of(signature: inspect.Signature, args: tuple[object, ...], kwargs: dict[str, object]) -> dict[str, Any]:
    ...

def _fill(template: str, values: dict[str, Any]) -> str:
    ...
