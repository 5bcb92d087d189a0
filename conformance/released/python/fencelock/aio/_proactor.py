from __future__ import annotations
import asyncio
import socket
import weakref
from collections.abc import Callable
from typing import Any

class _Reader:

    def __init__(self, proactor: Any, descriptor: int, call: Callable[[], object]) -> None:
        self._proactor = proactor
        self._on_readable = call
        self._socket = socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM)
        weakref.finalize(self, self._socket.close).atexit = False

    def receive(self) -> None:
        ...

    def _on_received(self, received: asyncio.Future[bytes]) -> None:
        ...

def add_reader(loop: asyncio.AbstractEventLoop, descriptor: int, call: Callable[[], object]) -> bool:
    ...
