"""A lock file that this process holds: by the system's lock, and by a lease if it has a store."""

from __future__ import annotations

import contextlib
import hashlib
import logging
import os
import threading
from typing import Any, TypeVar

from fencelock import _events, _native, _servers
from fencelock._redis_clients import Server
from fencelock._scopes import Place
from fencelock._shared import ClientBase, LeaseBase, LockBase
from fencelock.errors import FencelockError
from fencelock.filelock import _system

ClientT = TypeVar("ClientT", bound=ClientBase)
LockT = TypeVar("LockT", bound=LockBase[Any])

held: dict[str, Hold] = {}
"""The holds of this process, by their paths."""

_logged: set[str] = set()
"""The URLs of the stores whose failure the log has."""


def _store_url() -> str:
    """A server is not used, as a path belongs to one machine."""
    url = os.environ.get(_native.URL_VARIABLE, "")
    return url if url.startswith(("file:", "memory:")) else "file:"


def default_client(kind: type[ClientT]) -> ClientT:
    """Returns the client of the store."""
    return _servers.shared(kind, Server(_store_url()))


def without_retries(lock: LockT) -> LockT:
    """Makes a new lock fail at once if its store can't be used."""
    lock._native = lock._native.for_drop_in(None, None, 0, None)
    return lock


def log_failure(error: FencelockError) -> None:
    """Logs once that the store can't be used. It is a warning only if the user chose the store."""
    if (url := _store_url()) not in _logged:
        _logged.add(url)
        _events.logger.log(
            logging.INFO if url == "file:" else logging.WARNING,
            "FileLock uses the system's lock alone, without a queue and fencing tokens: %s",
            error,
            extra=_events.about(error.lock),
        )


def resolve(lock_file: str) -> str:
    """Returns one path for all spellings. A link at its end stays, and is refused later."""
    folder, name = os.path.split(lock_file)
    return os.path.normcase(os.path.join(os.path.realpath(folder), name)) if name else lock_file


def lock_name(path: str) -> str:
    """Returns the name of a path's lock: the path itself, if a name can hold it."""
    raw = os.fsencode(path)
    fits = len(raw) <= 400 and path.isprintable()
    return f"filelock:{path if fits else hashlib.sha256(raw).hexdigest()}"


class Hold:
    """The system's lock keeps others out, also after a long pause has ended the lease."""

    def __init__(self, path: str, lease: LeaseBase | None, descriptor: int, place: Place) -> None:
        self.path = path
        self.lease = lease
        self.descriptor = descriptor
        self.place = place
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
            # After Ctrl-C, the caller does not get to release the lease.
            if self.lease is not None:
                self.lease._native.give_back()
            raise


def free(holds: set[Hold], *, of_live_threads: bool) -> None:
    """Frees holds that their threads can't release any more."""
    for hold in holds.copy():
        if of_live_threads or not hold.thread.is_alive():
            # Only one caller can remove a hold. A lost lease has done no harm.
            with contextlib.suppress(KeyError, FencelockError):
                holds.remove(hold)
                if hold.count:
                    hold.unlock()
                    if hold.lease is not None:
                        hold.lease._native.release()


def _forget() -> None:
    """Closes a child's copies, which would keep the files locked after the parent's death."""
    for hold in held.values():
        hold.count = 0
        with contextlib.suppress(OSError):
            os.close(hold.descriptor)
    held.clear()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_forget)
