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

_kept_clients: set[ClientBase] = set()
"""The clients that the program has dropped while they had leases."""

has_shut_down = False
"""Whether the exit has closed the clients, or is closing them. All exit handlers have run then."""


def keep_for_leases(client: ClientBase) -> None:
    """Revives a collected client that has leases, whose renewals need its credentials.

    The program may have kept neither the client nor the lease, as in `if
    connect().lock(name).try_acquire():`. The client must also stay alive because the exit of a
    `multiprocessing` worker finishes only the releases of live clients.
    """
    if not client._native.has_leases():
        return
    _kept_clients.difference_update(
        [kept for kept in _kept_clients.copy() if not kept._native.has_leases()]
    )
    _kept_clients.add(client)
    # The garbage collector has cleared the weak references to the client, so register it again.
    live_clients.add(client)
    if client._credentials is not None:
        client._credentials.register()


def has_cut_off(error: FencelockError) -> bool:
    """Whether the interpreter's exit has ended a daemon thread's call with this error.

    Such a call should not raise the error, which would only print a traceback.
    """
    return error.kind == "closed" and has_shut_down and threading.current_thread().daemon
