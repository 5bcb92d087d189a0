from __future__ import annotations
import os
import sys
import threading
from collections.abc import Callable
leave: Callable[[], object] | None = None
_watched = 0

def _leave() -> None:
    ...

def _leave_after_threads() -> None:
    ...

def watch() -> None:
    ...

def _after_fork() -> None:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=_after_fork)
