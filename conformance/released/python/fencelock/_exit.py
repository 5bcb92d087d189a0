from __future__ import annotations
import atexit
import threading
from fencelock import _ending, _events, _workers, client
from fencelock.errors import FencelockError
has_shut_down = False

def has_cut_off(error: FencelockError) -> bool:
    ...

def _shut_down() -> None:
    ...

class _ExitHandler:
    was_called = False

    def __call__(self) -> None:
        ...

    def __del__(self) -> None:
        ...
atexit.register(_ExitHandler())
_workers.shut_down = _shut_down
