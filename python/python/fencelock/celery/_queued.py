"""The common part of tasks whose duplicates another library keeps out of the queue."""

from __future__ import annotations

import os

from fencelock import _native, _servers
from fencelock.celery import LockedTask, WhenLocked
from fencelock.client import Client


class QueuedTask(LockedTask):
    """A task that has the other library's key from its `delay()` on, and a lease while it runs.

    That key has no holder that could renew it, so it is not a lease, and stays with the library.
    """

    when_locked: WhenLocked = "wait"
    _refused_options = ()

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        if self.when_locked == "retry":
            self._refuse('a retry would count as a duplicate; set when_locked to "wait" or "skip"')

    def _is_duplicate(self, lock: object) -> bool:
        # The library would refuse to queue the task again.
        return True

    def _library_backend(self) -> object:
        """Returns the library's backend."""
        raise NotImplementedError

    def _default_client(self) -> Client:
        if os.environ.get(_native.URL_VARIABLE):
            return super()._default_client()
        redis = getattr(self._library_backend(), "redis", None)
        if redis is None:
            self._refuse("its backend is not Redis; set FENCELOCK_URL or lock_client")
        return _servers.shared(Client, _servers.of_client(redis))
