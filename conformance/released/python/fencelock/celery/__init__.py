from __future__ import annotations
import hashlib
import inspect
import os
from collections.abc import Mapping, Sequence
from contextvars import ContextVar
from typing import Literal, NoReturn, TypeAlias
import celery
from celery.exceptions import Retry
from kombu.utils import json
from fencelock import _events, _native, _servers
from fencelock._deferred import refuse_deferred_work
from fencelock._names import NameFormatter
from fencelock._options import Duration, timeout_seconds, to_seconds
from fencelock._redis_clients import NO_TLS
from fencelock.client import Client
from fencelock.errors import InvalidArgumentError, LockLostError, NotHeldError, UnavailableError
from fencelock.lease import Lease
from fencelock.lock import Lock
__all__ = ['LockedTask']
WhenLocked: TypeAlias = Literal['skip', 'retry', 'wait']
_leases: ContextVar[tuple[tuple[LockedTask, Lease], ...]] = ContextVar('fencelock', default=())

class LockedTask(celery.Task):
    unique_on: str | Sequence[str] | None = None
    lock_name: str | None = None
    when_locked: WhenLocked = 'skip'
    lock_countdown: Duration = 1
    lock_timeout: Duration | None = None
    lock_ttl: Duration = _native.DEFAULT_TTL
    lock_client: Client | None = None
    _rejected_options: Sequence[str] = ('once', 'lock_expiry', 'raise_on_duplicate')

    def __init__(self, *args: object, **kwargs: object) -> None:
        """Checks the options. Celery calls this once for each task.

        Raises:
            InvalidArgumentError: An option can't be used.
        """
        super().__init__(*args, **kwargs)
        self._parameters = inspect.signature(self.run)
        to_seconds(self.lock_countdown, 'lock_countdown')
        to_seconds(self.lock_ttl, 'lock_ttl')
        timeout_seconds(self.lock_timeout)
        if self.when_locked not in ('skip', 'retry', 'wait'):
            self._reject(f'when_locked is {self.when_locked!r}; give "skip", "retry" or "wait"')
        if self.lock_client is not None and (not isinstance(self.lock_client, Client)):
            self._reject('give as lock_client what fencelock.connect(lazy=True) returns')
        if (unknown := (set(self._key_arguments() or ()) - self._parameters.parameters.keys())):
            self._reject(f'it has no parameter {min(unknown)!r}; correct unique_on')
        for option in self._rejected_options:
            if getattr(self, option, None) is not None:
                self._reject(f'{option} is about queued tasks; use unique_on and when_locked')

    def _reject(self, why: str) -> NoReturn:
        ...

    def _key_arguments(self) -> Sequence[str] | None:
        ...

    def _default_client(self) -> Client:
        ...

    @property
    def lease(self) -> Lease:
        ...

    def lock_for(self, args: Sequence[object], kwargs: Mapping[str, object]) -> Lock:
        ...

    def _lock_name_for(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        ...

    def _fallback_key(self, args: Sequence[object], kwargs: Mapping[str, object], error: Exception) -> str:
        ...

    def _takes_lock(self) -> bool:
        ...

    def _is_nested(self) -> bool:
        ...

    def __call__(self, *args: object, **kwargs: object) -> object:
        ...

    def _acquire(self, lock: Lock) -> Lease | None:
        ...

    def _is_duplicate(self, lock: Lock) -> bool:
        ...

    def _requeue(self, error: Exception | None) -> NoReturn:
        ...

class _NotRunningError(NotHeldError, AttributeError):
    pass
