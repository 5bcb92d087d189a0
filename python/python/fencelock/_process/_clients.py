"""Knows the clients of this process, and whether the interpreter's exit has closed them."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING
from weakref import WeakSet

from fencelock.errors import FencelockError

if TYPE_CHECKING:
    from fencelock._api._base import ClientBase

live_clients: WeakSet[ClientBase] = WeakSet()
"""Every client, to be closed at the interpreter's exit."""

has_shut_down = False
"""Whether the exit has closed the clients, or is closing them. All exit handlers have run then."""


def has_cut_off(error: FencelockError) -> bool:
    """Whether the interpreter's exit has ended a daemon thread's call with this error.

    Such a call should not raise the error, which would only print a traceback.
    """
    return error.kind == "closed" and has_shut_down and threading.current_thread().daemon
