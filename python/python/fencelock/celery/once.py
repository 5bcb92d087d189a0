"""celery-once with a lease: `from fencelock.celery.once import QueueOnce`."""

from collections.abc import Mapping, Sequence

import celery_once
from celery_once import AlreadyQueued

from fencelock.celery._queued import QueuedTask

__all__ = ["AlreadyQueued", "QueueOnce"]


class QueueOnce(celery_once.QueueOnce, QueuedTask):  # type: ignore[misc]
    """celery-once's task, which also holds the lock of a `LockedTask` while it runs.

    The `timeout` or `unlock_before_run` can let a duplicate be queued while the task runs. It takes
    no slot of a worker, but goes back to Celery's queue each second (`lock_countdown`) until the
    lock is free. Further duplicates with equal arguments are skipped meanwhile and return None,
    unless they are part of a chain or group, or have a `link`. With `when_locked="wait"`, each
    duplicate blocks its worker instead, for up to `lock_timeout`.

    The lock's server is `lock_client`, otherwise `FENCELOCK_URL`, otherwise the library's Redis.

    A direct call takes no lock. An eager task takes it only with `lock_client` or `FENCELOCK_URL`.

    If the library's backend can't store a lease, as its file backend can't, fencelock logs a
    warning, and only the old library's lock protects the task. If a worker's host dies during a
    task, the old library's key still blocks duplicates until that key expires.
    """

    def _key_arguments(self) -> Sequence[str] | None:
        keys: Sequence[str] | None = self.once.get("keys")
        return keys

    def _library_key(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        return str(self.get_key(args, kwargs))

    def _library_backend(self) -> object:
        return self.once_backend
