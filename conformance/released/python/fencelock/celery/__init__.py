from __future__ import annotations
import functools
import hashlib
import importlib
import inspect
import os
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from typing import Any, Literal, NoReturn, Self, TypeAlias
import celery
from celery.exceptions import Retry
from kombu.utils import json
from fencelock import _native
from fencelock._api import _servers
from fencelock._arguments._deferred import refuse_deferred_work
from fencelock._arguments._names import NameFormatter
from fencelock._arguments._options import DEFAULT_TTL, Duration, deferred_kind, timeout_seconds, to_seconds
from fencelock._arguments._signatures import read_signature
from fencelock._process import _events
from fencelock._redis._clients import NO_TLS
from fencelock._scopes._calls import call_transaction, check_until_commit, finish_call
from fencelock._scopes._commits import CommitGuard, open_transaction
from fencelock.celery._run import GuardedRun, count_calls
from fencelock.client import Client
from fencelock.errors import FencelockError, InvalidArgumentError, LockLostError, NotHeldError, UnavailableError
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
    lock_ttl: Duration = DEFAULT_TTL
    lock_client: Client | None = None
    until_commit: bool | None = None
    _rejected_options: Sequence[str] = ('once', 'lock_expiry', 'raise_on_duplicate')
    _guarded_run: GuardedRun
    _is_checked = False

    def __init_subclass__(cls, **options: object) -> None:
        ...

    def __new__(cls, *_args: object, **_kwargs: object) -> Self:
        ...

    def __init__(self, *args: object, **kwargs: object) -> None:
        """Checks the options. Celery calls this once for each task.

        Raises:
            InvalidArgumentError: An option can't be used.
            UnsupportedError: `until_commit` is True, and `run` is no plain function.
        """
        super().__init__(*args, **kwargs)
        self._check_options()

    @functools.cached_property
    def _parameters(self) -> inspect.Signature:
        ...

    def _check_options(self) -> None:
        ...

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

    def apply_async(self, args: Sequence[object] | None=None, kwargs: Mapping[str, object] | None=None, *more: object, **options: object) -> Any:
        ...

    def _warn_if_sender_has_lock(self, args: Sequence[object], kwargs: Mapping[str, object]) -> None:
        ...

    def delay_on_commit(self, *args: object, **kwargs: object) -> Any:
        ...

    def __call__(self, *args: object, **kwargs: object) -> object:
        ...

    def _run_locked(self, body: Callable[..., object], args: Sequence[object], kwargs: Mapping[str, Any]) -> object:
        ...

    def _acquire(self, lock: Lock) -> Lease | None:
        ...

    def _is_duplicate(self, lock: Lock) -> bool:
        ...

    def _requeue(self, error: Exception | None) -> NoReturn:
        ...

class _NotRunningError(NotHeldError, AttributeError):
    pass
