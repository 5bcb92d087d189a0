"""Lets a blocked task learn whether another delivery does its work.

A broker delivers a message again if it is not acknowledged in time, also while its first run is
alive. The copy can't just be skipped, as that run may fail, or its worker may have died.

So the copy leaves a note under the fencing token of the run that blocks it, and keeps that token in
a header while it is queued again. A run that finds a note records its success before it releases
the lock. Both records are done markers of `once`. A task without copies stores nothing.

A drop-in gets a new duplicate whenever its library's key has expired, and these would pile up
behind a run that hangs. So only the first is queued again, as that run's *successor*, and a third
record makes the others skip. The successor begins after the run's end, and so after they were sent.
"""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final, Literal

from fencelock._process import _events
from fencelock.celery._identity import Run
from fencelock.client import Client, Holder
from fencelock.errors import FencelockError
from fencelock.lease import Lease
from fencelock.lock import Lock
from fencelock.recipes import once_lock, run_once

_HEADER: Final = "fencelock_blocked_by"
"""The header of a requeued copy: its retry count, then the fencing tokens of its blockers."""

_SUCCESSOR_HEADER: Final = "fencelock_follows"
"""The header of a successor: the fencing token of the run that it follows."""

_SUCCESSOR_KEEP: Final = 3600
"""How many seconds duplicates rely on a successor, which may have been revoked or purged."""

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
        self._call = Run.of_label(lock.label).call
        self._follows = request.get(_SUCCESSOR_HEADER)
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
        if self._follows is not None:
            headers[_SUCCESSOR_HEADER] = self._follows
        return headers

    def queue_successor(self, holders: Sequence[Holder], requeue: Callable[[], object]) -> bool:
        """Calls `requeue` and returns True, unless an equal task already follows the holder."""
        is_queued = False

        def follow() -> None:
            nonlocal is_queued
            self._follows = fence
            requeue()
            is_queued = True

        fence = str(holders[0].fence or "") if len(holders) == 1 else ""
        if fence and fence != self._follows and self._is_replaceable():
            lock = self._client.lock(self._job, until_commit=False)
            lock = once_lock(lock, f"followed-{fence}-{self._call}", _SUCCESSOR_KEEP)
            # A Redis that evicts the record only causes a second successor.
            lock._native = lock._native.for_drop_in(None, None, None, None)
            with self._logging_failure():
                return run_once(lock, follow, _TIMEOUT)
        if not is_queued:
            requeue()
        return True

    def _is_replaceable(self) -> bool:
        """Whether this task and another one with equal arguments can stand for each other.

        A copy may yet be dropped. A retry, and a part of a workflow, must give its own result.
        """
        own = any(map(self._request.get, ("retries", "chain", "callbacks", "group")))
        return bool(self._call) and not self._fences and not own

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
                "task %s: a copy or duplicate of it, if there is one, may run again: %s",
                self._request.id,
                error,
                extra=_events.log_extra(self._lock_name),
            )
