from __future__ import annotations
import os
from collections.abc import Callable
from typing import TypeVar
from fencelock import _native
HookT = TypeVar('HookT', bound=Callable[[], object])
generation = _native.fork_generation()
_child_hooks: list[Callable[[], object]] = []

def after_fork(hook: HookT) -> HookT:
    ...

def check_for_fork() -> int:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=check_for_fork)
