"""celery-singleton with a lease: `from fencelock.celery.singleton import Singleton`."""

from collections.abc import Mapping, Sequence

import celery_singleton
from celery_singleton import DuplicateTaskError, clear_locks

from fencelock.celery._queued import QueuedTask

__all__ = ["DuplicateTaskError", "Singleton", "clear_locks"]


class Singleton(celery_singleton.Singleton, QueuedTask):  # type: ignore[misc]
    """celery-singleton's task, which also holds the lock of a `LockedTask` while it runs.

    `lock_expiry` or `clear_locks` can let a duplicate be queued while the task runs. It takes no
    slot of a worker, but goes back to Celery's queue each second (`lock_countdown`) until the lock
    is free. Further duplicates with equal arguments are skipped meanwhile and return None, unless
    they are part of a chain or group, or have a `link`. With `when_locked="wait"`, each duplicate
    blocks its worker instead, for up to `lock_timeout`.

    The lock's server is `lock_client`, otherwise `FENCELOCK_URL`, otherwise the library's Redis.

    A direct call takes no lock. An eager task takes it only with `lock_client` or `FENCELOCK_URL`.

    If the library's backend can't store a lease, fencelock logs a warning, and only the old
    library's lock protects the task. If a worker's host dies during a task, the old library's key
    still blocks duplicates until that key expires.
    """

    def _key_arguments(self) -> Sequence[str] | None:
        # For the library, an empty list means all arguments.
        return super()._key_arguments() or None

    def _library_key(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        return str(self.generate_lock(self.name, args, kwargs))

    def _library_backend(self) -> object:
        return self.singleton_backend
