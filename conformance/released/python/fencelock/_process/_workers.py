from __future__ import annotations
import os
import sys
import threading
from collections.abc import Callable
from fencelock._process import _ending
shut_down: Callable[[], object] | None = None
_registered_pid = 0

def _on_worker_exit() -> None:
    ...

def _shut_down_after_threads() -> None:
    ...

def register_finalizer() -> None:
    ...

def will_be_joined() -> bool:
    ...

def _after_fork() -> None:
    ...
if hasattr(os, 'register_at_fork'):
    os.register_at_fork(after_in_child=_after_fork)
