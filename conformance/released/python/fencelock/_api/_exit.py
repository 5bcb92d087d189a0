from __future__ import annotations
import atexit
import threading
from fencelock import client
from fencelock._process import _clients, _events, _leases, _workers

def _silence_daemon_threads() -> None:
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
