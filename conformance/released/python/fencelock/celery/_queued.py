from __future__ import annotations
import os
from collections.abc import Mapping, Sequence
from fencelock import _native
from fencelock._api import _servers
from fencelock._process import _events
from fencelock._redis._clients import Server, is_fake
from fencelock.celery import LockedTask, WhenLocked
from fencelock.client import Client
from fencelock.errors import InvalidArgumentError

class QueuedTask(LockedTask):
    when_locked: WhenLocked = 'wait'
    _rejected_options = ()
    _has_warned = False

    def __init__(self, *args: object, **kwargs: object) -> None:
        super().__init__(*args, **kwargs)
        if self.when_locked == 'retry':
            self._reject('a retry would count as a duplicate; set when_locked to "wait" or "skip"')

    def _takes_lock(self) -> bool:
        ...

    def _has_usable_backend(self) -> bool:
        ...

    def _fallback_key(self, args: Sequence[object], kwargs: Mapping[str, object], error: Exception) -> str:
        ...

    def _library_key(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        ...

    def _is_duplicate(self, lock: object) -> bool:
        ...

    def _library_backend(self) -> object:
        ...

    def _default_client(self) -> Client:
        ...
