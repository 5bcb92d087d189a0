from __future__ import annotations
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias
from weakref import ref
if TYPE_CHECKING:
    from fencelock._api._base import LeaseBase
LockKey: TypeAlias = tuple[str, str, str]
PRUNE_AT: Final = 64
_threads: set[ref[ThreadLeases]] = set()

class ThreadLeases:
    __slots__ = ('__weakref__', '_prune_at', 'by_lock', 'has_task_scopes', 'is_secondary')

    def __init__(self) -> None:
        self.by_lock: dict[LockKey, set[ref[LeaseBase]]] = {}
        self.has_task_scopes = False
        self.is_secondary = threading.get_ident() != threading.main_thread().ident
        self._prune_at = PRUNE_AT
        _threads.add(ref(self, _threads.discard))

    def add(self, lease: LeaseBase) -> None:
        ...

    def has_held(self, key: LockKey, matches: Callable[[LeaseBase], bool]=lambda _: True) -> bool:
        ...

    def find_held(self, key: LockKey) -> list[LeaseBase]:
        ...

def find_all_held() -> set[LeaseBase]:
    ...
