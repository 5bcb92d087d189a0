"""The base of the celery-once and celery-singleton tasks, which deduplicate queued tasks."""

import os
from collections.abc import Mapping, Sequence

import celery
from celery.exceptions import Ignore

from fencelock import _native
from fencelock._api import _servers
from fencelock._process import _events
from fencelock._redis._clients import Server, is_fake
from fencelock.celery import LockedTask, WhenLocked
from fencelock.celery._copies import Copies
from fencelock.client import Client, Holder
from fencelock.errors import InvalidArgumentError
from fencelock.lock import Lock


class QueuedTask(LockedTask):
    """A task that holds the other library's key from `delay()` on, and a lease while it runs.

    No process could renew that key while the task is queued, so it is not a lease, and the other
    library keeps managing it.

    A blocked task goes back to Celery's queue, as a waiting one would take a slot of the worker for
    as long as the holder hangs.
    """

    when_locked: WhenLocked | None = "retry"
    _rejected_options = ()
    _has_warned = False

    def lock_for(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Lock:
        """Returns the lock for a call. As in the other library, Redis may be set to evict keys."""
        lock = super().lock_for(args, kwargs)
        lock._native = lock._native.for_drop_in(None, None, None, None)
        return lock

    def _attach_hooks(self) -> None:
        """Does nothing, as a drop-in leaves Django and SQLAlchemy alone."""

    def _takes_lock(self) -> bool:
        # The libraries take no lock in a direct call. Eager tasks are mostly tests, in which the
        # library's backend may be a mock or a file, so they lock only on an explicitly configured
        # server.
        if self.request.called_directly or self._is_nested():
            return False
        if self.lock_client is not None or os.environ.get(_native.URL_VARIABLE):
            return True
        return not self.request.is_eager and self._has_usable_backend()

    def _has_usable_backend(self) -> bool:
        """Whether the library's backend can store a lease. If not, only its own key is used."""
        try:
            self._default_client()
        except InvalidArgumentError as error:
            if not self._has_warned:
                self._has_warned = True
                _events.logger.warning("task %s runs without a lease: %s", self.name, error)
            return False
        return True

    def _fallback_key(
        self, args: Sequence[object], kwargs: Mapping[str, object], error: Exception
    ) -> str:
        return self._library_key(args, kwargs)

    def _library_key(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        """Returns the key that the other library uses for a call."""
        raise NotImplementedError

    def _requeue_behind(
        self, lock: Lock, holders: Sequence[Holder], copies: Copies
    ) -> Exception | None:
        is_queued = copies.queue_successor(holders, lambda: self._requeue(copies, None))
        return Ignore() if is_queued else None

    def _send_again(self, signature: celery.Signature, error: Exception | None) -> Exception:
        # `super()` skips the library's `apply_async`, which would take the task for a duplicate of
        # itself. The task has reached a worker in time, so it must not expire while it is blocked.
        options = signature.options | {"expires": None}
        super().apply_async(signature.args, signature.kwargs, **options)
        # `Retry` would call the task's `on_retry`, although nothing has failed.
        ignore: Exception = Ignore()
        return ignore

    def _library_backend(self) -> object:
        """Returns the backend object of celery-once or celery-singleton."""
        raise NotImplementedError

    def _default_client(self) -> Client:
        if os.environ.get(_native.URL_VARIABLE):
            return super()._default_client()
        redis = getattr(self._library_backend(), "redis", None)
        if redis is None:
            self._reject("its backend is not Redis; set FENCELOCK_URL or lock_client")
        server = Server("memory:fakeredis") if is_fake(redis) else _servers.server_of(redis)
        return _servers.shared_client(Client, server)
