"""The interface of the package filelock, with a queue of waiters and fencing tokens.

A holder takes two locks: a lease in a `file:` store, and then the operating system's lock on the
lock file, which filelock takes, too: an `flock`, or a byte lock on Windows. So both packages
exclude each other, as do users of different stores. A waiter sleeps for its `poll_interval` once,
and then joins its store's queue.

The store is the user's default one, unless `FENCELOCK_URL` is a `file:` or `memory:` URL. If it
can't be used, such as without a home directory, a holder has only the operating system's lock, and
no fencing token.
"""

from typing import TYPE_CHECKING

from fencelock.filelock._base import BaseFileLock
from fencelock.filelock._sync import AcquireReturnProxy, FileLock
from fencelock.filelock._waits import Timeout

__all__ = ["AcquireReturnProxy", "AsyncFileLock", "BaseFileLock", "FileLock", "Timeout"]

if TYPE_CHECKING:
    from fencelock.filelock._async import AsyncFileLock
else:

    def __getattr__(name: str) -> object:
        """Imports `AsyncFileLock`, and asyncio with it, at its first use."""
        if name != "AsyncFileLock":
            raise AttributeError(
                f"module 'fencelock.filelock' has no attribute {name!r}; import it from filelock"
            )
        from fencelock.filelock._async import AsyncFileLock

        return AsyncFileLock
