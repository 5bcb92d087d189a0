"""Emulates `add_reader` for asyncio's default loop on Windows, which lacks it.

That loop can receive from a socket, but not poll it. The port's socket only carries wake-ups, so
its bytes may be consumed. The loop's own `sock_recv` would need a task, which programs would see
and cancel.
"""

import asyncio
import socket
import weakref
from collections.abc import Callable
from typing import Any


class _Reader:
    """Keeps a receive pending. Nothing else refers to the reader, so it ends with the loop."""

    def __init__(self, proactor: Any, descriptor: int, call: Callable[[], object]) -> None:  # noqa: ANN401
        self._proactor = proactor
        self._on_readable = call
        self._socket = socket.fromfd(descriptor, socket.AF_INET, socket.SOCK_STREAM)
        # Keep the socket open at exit, as exit handlers may still use the loop.
        weakref.finalize(self, self._socket.close).atexit = False

    def receive(self) -> None:
        self._proactor.recv(self._socket, 64).add_done_callback(self._on_received)

    def _on_received(self, received: asyncio.Future[bytes]) -> None:
        # The loop cancels the receive when it is closed.
        if not received.cancelled() and received.result():
            self.receive()
            self._on_readable()


def add_reader(
    loop: asyncio.AbstractEventLoop, descriptor: int, call: Callable[[], object]
) -> bool:
    """Calls `call` whenever bytes arrive on a socket. Returns False if the loop has no proactor."""
    proactor = getattr(loop, "_proactor", None)
    if proactor is not None:
        _Reader(proactor, descriptor, call).receive()
    return proactor is not None
