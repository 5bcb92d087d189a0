"""Lets a redelivered copy of a task learn whether the run that blocked it has succeeded.

A broker delivers a message again if it is not acknowledged in time, also while its first run is
alive. The copy can't just be skipped, as that run may fail, or its worker may have died.

So the copy leaves a note under the fencing token of the run that blocks it, and keeps that token in
a header while it is queued again. A run that finds a note records its success before it releases
the lock. Both records are done markers of `once`. A task without copies stores nothing.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any, Final, Literal

from fencelock._process import _events
from fencelock.client import Client
from fencelock.errors import FencelockError
from fencelock.lease import Lease
from fencelock.lock import Lock

_HEADER: Final = "fencelock_blocked_by"
"""The header of a requeued copy: its retry count, then the fencing tokens of its blockers."""

_KEEP: Final = 24 * 3600
"""How many seconds a record lasts. A copy that stays longer in its queue runs again."""

_TIMEOUT: Final = 5
"""How many seconds to wait for another copy that writes the same record."""

type _Record = Literal["copied", "succeeded"]


class Copies:
    """What one delivery of a task knows about the other deliveries of its message."""

    def __init__(self, lock: Lock, request: Any) -> None:  # noqa: ANN401
        assert isinstance(lock._client, Client)
        self._client = lock._client
        self._lock_name = lock.name
        # A record's name begins like the lock's, so that an ACL treats both alike.
        self._job = lock.name.encode()[:400].decode(errors="ignore")
        self._request = request
        retries, *fences = str(request.get(_HEADER) or "").split(" ")
        # Celery's `retry` passes the header on, but makes a new attempt, not a copy. So the tokens
        # count only if the header has this request's retry count.
        self._fences = set(map(int, fences)) if retries == str(request.retries) else set()

    def note_blocked_by(self, fence: int) -> None:
        """Asks the run with this fencing token to record its success."""
        self._fences.add(fence)
        with self._logging_failure():
            self._write("copied", fence)

    def headers(self) -> dict[str, object]:
        """Returns the headers with which to queue the task again."""
        headers = dict(self._request.headers or {})
        if self._fences:
            headers[_HEADER] = " ".join(map(str, (self._request.retries, *sorted(self._fences))))
        return headers

    def has_succeeded(self) -> bool:
        """Whether a run that blocked this one has succeeded. Call this while holding the lock.

        Raises:
            FencelockError: The same errors as `Client.inspect`.
        """
        return any(self._exists("succeeded", fence) for fence in self._fences)

    def record_success(self, lease: Lease) -> None:
        """Records this run's success, so that the other copies of its message are dropped.

        Those are the copies that it has blocked, and those blocked by the same runs as it was.
        """
        with self._logging_failure():
            if self._exists("copied", lease.fence):
                self._write("succeeded", lease.fence)
            for fence in self._fences:
                self._write("succeeded", fence)

    def _write(self, record: _Record, fence: int) -> None:
        # Write "copied" at once, as the copy's transaction will be rolled back. Write "succeeded"
        # only when the run's transaction commits.
        self._client.once(
            self._job,
            f"{record}-{fence}",
            lambda: None,
            keep=_KEEP,
            timeout=_TIMEOUT,
            until_commit=record == "succeeded",
        )

    def _exists(self, record: _Record, fence: int) -> bool:
        return bool(self._client.inspect(f"{self._job}@{record}-{fence}:done").holders)

    @contextmanager
    def _logging_failure(self) -> Iterator[None]:
        """Keeps a record's failure from failing the task, which would lose or repeat its work."""
        try:
            yield
        except FencelockError as error:
            _events.logger.warning(
                "task %s: a redelivered copy of it, if there is one, may run again: %s",
                self._request.id,
                error,
                extra=_events.log_extra(self._lock_name),
            )
