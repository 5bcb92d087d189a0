from __future__ import annotations
import functools
import inspect
import sys
from collections.abc import Callable
from types import FunctionType, MethodType
from typing import Any, Self

def read_signature(function: Callable[..., object]) -> inspect.Signature:
    ...

def _annotated_signature(function: Callable[..., object]) -> inspect.Signature:
    ...

def _without_annotations(function: Any) -> Any:
    ...

def _without_parameter(signature: inspect.Signature, name: str) -> inspect.Signature:
    ...

class ShownSignature(inspect.Signature):
    bare: inspect.Signature
    _source: tuple[Callable[..., object], str]

    @classmethod
    def without(cls, hidden: str, function: Callable[..., object]) -> Self:
        ...

    def __getattr__(self, name: str) -> object:
        ...
