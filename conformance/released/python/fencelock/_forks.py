from __future__ import annotations
import os
from collections.abc import Callable
from typing import TypeVar
from fencelock import _native
ForgetT = TypeVar('ForgetT', bound=Callable[[], object])
generation = _native.fork_generation()
_forgetting: list[Callable[[], object]] = []

def after_fork(forget: ForgetT) -> ForgetT:
    ...

def notice() -> int:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=notice)
