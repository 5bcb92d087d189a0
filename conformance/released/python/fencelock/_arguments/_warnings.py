from __future__ import annotations
import functools
from collections.abc import Callable
from fencelock._process import _events

@functools.lru_cache(maxsize=1024)
def warn_once(message: str, lock: str | None=None) -> None:
    ...

def function_name(function: Callable[..., object]) -> str:
    ...
