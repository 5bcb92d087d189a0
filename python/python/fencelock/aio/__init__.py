"""fencelock for asyncio, trio and anyio: `connect` and its classes, with `await`.

    >>> import asyncio
    >>> import fencelock.aio
    >>> async def main() -> None:
    ...     async with fencelock.aio.connect() as client:  # the URL from FENCELOCK_URL
    ...         async with client.lock("orders") as lease:
    ...             print(lease.is_held(), lease.fence > 0)
    >>> asyncio.run(main())
    True True

Every call is cancel-safe: a cancelled task leaves no queue entry and no lock behind. A lost lease
cancels the body of its `async with`, which then raises `LockLostError`, as `asyncio.timeout` does
with `TimeoutError`. Several event loops can use one client, also at the same time.

The exceptions are those of `fencelock`.

If other code also cancels a task whose lease is lost, the block raises `CancelledError` instead of
`LockLostError`. Cancelling a task doesn't end its wait for the release at the end of the block.

In trio, a lock's `async with` block is a cancel scope. The block must end in the task that began
it. An asynchronous generator must not `yield` inside a cancel scope. To `yield` while you hold a
lock, create the lock with `on_loss="event"`, which opens no cancel scope. With anyio's asyncio
backend, fencelock cancels a task that loses its lease, even inside `CancelScope(shield=True)`. The
cancellation is delivered only once.
"""

from typing import TYPE_CHECKING

from fencelock._api import _own_api
from fencelock._locked import current_async_lease as current_lease

__all__ = [
    "Client",
    "Election",
    "Fenced",
    "FencedFile",
    "Lease",
    "Leases",
    "Lock",
    "Locks",
    "connect",
    "current_lease",
    "fenced",
]

if TYPE_CHECKING:
    from fencelock.aio._fenced import Fenced, fenced
    from fencelock.aio._fenced_file import FencedFile
    from fencelock.aio.client import Client, connect
    from fencelock.aio.lease import Lease
    from fencelock.aio.lock import Lock
    from fencelock.aio.recipes import Election, Leases, Locks
else:
    _OWN_API = {
        "Client": ".client",
        "Election": ".recipes",
        "Fenced": "._fenced",
        "FencedFile": "._fenced_file",
        "Lease": ".lease",
        "Leases": ".recipes",
        "Lock": ".lock",
        "Locks": ".recipes",
        "connect": ".client",
        "fenced": "._fenced",
    }
    """The module of each name whose first use attaches the hooks, which drop-ins don't need."""

    def __getattr__(name: str) -> object:
        """Imports a name at its first use.

        Raises:
            AttributeError: The name is missing. The error says where to find it.
        """
        if name in _OWN_API:
            return _own_api.look_up(globals(), _OWN_API[name], name)
        advice = "it may be in fencelock"
        if name == "DistributedLock":
            advice = "write `async with client.lock(name)`"
        raise AttributeError(f"module 'fencelock.aio' has no attribute {name!r}; {advice}")

    def __dir__() -> list[str]:
        return sorted({*globals(), *__all__})
