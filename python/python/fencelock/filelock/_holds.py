"""The lock files that this process holds, and the store that provides their leases."""

import contextlib
import hashlib
import logging
import os
import threading
from typing import Any

from fencelock import _native
from fencelock._api import _servers
from fencelock._api._base import ClientBase, LeaseBase, LockBase
from fencelock._process import _events
from fencelock._redis._clients import Server
from fencelock._scopes._tracking import CallerId
from fencelock.errors import FencelockError
from fencelock.filelock import _system

held: dict[str, Hold] = {}
"""The holds of this process, by their paths."""

_logged_urls: set[str] = set()
"""The URLs of the stores whose failure has been logged."""


def _store_url() -> str:
    """Returns the default store's URL. It is never a server, as a path is local to one machine."""
    url = os.environ.get(_native.URL_VARIABLE, "")
    return url if url.startswith(("file:", "memory:")) else "file:"


def default_client[ClientT: ClientBase](kind: type[ClientT]) -> ClientT:
    """Returns the shared client of the default store."""
    return _servers.shared_client(kind, Server(_store_url()))


def as_drop_in[LockT: LockBase[Any]](
    lock: LockT, *, retries: bool, poll_interval: float | None = None
) -> LockT:
    """Configures a new lock for a drop-in. Without `retries`, an outage fails it at once."""
    lock._native = lock._native.for_drop_in(None, None, None if retries else 0, None, poll_interval)
    return lock


def log_failure(error: FencelockError) -> None:
    """Logs once that the store can't be used. It is a warning only if the user chose the store."""
    if (url := _store_url()) not in _logged_urls:
        _logged_urls.add(url)
        _events.logger.log(
            logging.INFO if url == "file:" else logging.WARNING,
            "FileLock uses the system's lock alone, without a queue and fencing tokens: %s",
            error,
            extra=_events.log_extra(error.lock),
        )


def resolve(lock_file: str) -> str:
    """Returns the canonical path. A final symlink is not followed, and opening it fails later."""
    folder, name = os.path.split(lock_file)
    return os.path.normcase(os.path.join(os.path.realpath(folder), name)) if name else lock_file


def lock_name(path: str) -> str:
    """Returns the lock name for a path: the path itself if it fits, otherwise its hash."""
    raw = os.fsencode(path)
    fits = len(raw) <= 400 and path.isprintable()
    return f"filelock:{path if fits else hashlib.sha256(raw).hexdigest()}"


class Hold:
    """A locked file and its lease. The file lock excludes others even after the lease expires."""

    def __init__(
        self, path: str, lease: LeaseBase | None, descriptor: int, caller_id: CallerId
    ) -> None:
        self.path = path
        self.lease = lease
        self.descriptor = descriptor
        self.caller_id = caller_id
        self.thread = threading.current_thread()
        self.count = 1
        held[path] = self

    def unlock(self) -> None:
        """Unlocks the file. Release the lease afterwards, so that the next waiter finds it free."""
        self.count = 0
        if held.get(self.path) is self:
            del held[self.path]
        try:
            _system.unlock(self.descriptor)
        except BaseException:
            # After Ctrl-C, the caller won't reach its release of the lease.
            if self.lease is not None:
                self.lease._native.give_back()
            raise


def free(holds: set[Hold], *, of_live_threads: bool) -> None:
    """Frees the holds of ended threads, or all holds with `of_live_threads`."""
    for hold in holds.copy():
        if of_live_threads or not hold.thread.is_alive():
            # If several threads free a hold at once, `remove` succeeds for one and raises
            # `KeyError` for the rest. A lost lease is harmless.
            with contextlib.suppress(KeyError, FencelockError):
                holds.remove(hold)
                if hold.count:
                    hold.unlock()
                    if hold.lease is not None:
                        _events.log_now(hold.lease._native.release() or [])


def _after_fork() -> None:
    """Closes the inherited descriptors, which would keep the files locked after the parent dies."""
    for hold in held.values():
        hold.count = 0
        with contextlib.suppress(OSError):
            os.close(hold.descriptor)
    held.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
