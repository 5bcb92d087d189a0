from __future__ import annotations
from collections.abc import Mapping, Sequence
import celery_singleton
from celery_singleton import DuplicateTaskError, clear_locks
from fencelock.celery._queued import QueuedTask
__all__ = ['DuplicateTaskError', 'Singleton', 'clear_locks']

class Singleton(celery_singleton.Singleton, QueuedTask):

    def _key_arguments(self) -> Sequence[str] | None:
        ...

    def _library_key(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        ...

    def _library_backend(self) -> object:
        ...
