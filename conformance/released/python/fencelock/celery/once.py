from __future__ import annotations
from collections.abc import Mapping, Sequence
import celery_once
from celery_once import AlreadyQueued
from fencelock.celery._queued import QueuedTask
__all__ = ['AlreadyQueued', 'QueueOnce']

class QueueOnce(celery_once.QueueOnce, QueuedTask):

    def _key_arguments(self) -> Sequence[str] | None:
        ...

    def _library_key(self, args: Sequence[object], kwargs: Mapping[str, object]) -> str:
        ...

    def _library_backend(self) -> object:
        ...
