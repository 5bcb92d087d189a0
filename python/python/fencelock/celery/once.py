"""celery-once with a lease: `from fencelock.celery.once import QueueOnce`."""

from collections.abc import Mapping, Sequence

import celery_once
from celery_once import AlreadyQueued

from fencelock.celery._queued import QueuedTask

__all__ = ["AlreadyQueued", "QueueOnce"]


class QueueOnce(celery_once.QueueOnce, QueuedTask):  # type: ignore[misc]
    """celery-once's task, which also holds the lock of a `LockedTask` while it runs.

    A duplicate that is queued after the `timeout`, or by `unlock_before_run`, waits for the running
    task. The lock's server is `lock_client`, otherwise `FENCELOCK_URL`, otherwise the library's
    Redis.

    A direct call takes no lock. An eager task takes it only with `lock_client` or `FENCELOCK_URL`.
    """

    def _key_arguments(self) -> Sequence[str] | None:
        keys: Sequence[str] | None = self.once.get("keys")
        return keys

    def _library_key(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        return str(self.get_key(args, kwargs))

    def _library_backend(self) -> object:
        return self.once_backend
