"""celery-singleton with a lease: `from fencelock.celery.singleton import Singleton`."""

from collections.abc import Mapping, Sequence

import celery_singleton
from celery_singleton import DuplicateTaskError, clear_locks

from fencelock.celery._queued import QueuedTask

__all__ = ["DuplicateTaskError", "Singleton", "clear_locks"]


class Singleton(celery_singleton.Singleton, QueuedTask):  # type: ignore[misc]
    """celery-singleton's task, which also holds the lock of a `LockedTask` while it runs.

    A duplicate that is queued after `lock_expiry` or `clear_locks` waits for the running task.
    The lock's server is `lock_client`, otherwise `FENCELOCK_URL`, otherwise the library's Redis.

    A direct call takes no lock. An eager task takes it only with `lock_client` or `FENCELOCK_URL`.
    """

    def _key_arguments(self) -> Sequence[str] | None:
        # For the library, an empty list means all arguments.
        return super()._key_arguments() or None

    def _library_key(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        return str(self.generate_lock(self.name, args, kwargs))

    def _library_backend(self) -> object:
        return self.singleton_backend
