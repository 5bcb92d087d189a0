from __future__ import annotations
import threading
from typing import TYPE_CHECKING, Self
from fencelock import _native
from fencelock._process import _greenlets
from fencelock._process._clients import has_cut_off
from fencelock.errors import ClosedError
if TYPE_CHECKING:
    from fencelock._api._base import ClientBase
    from fencelock.client import Holder

class WatchBase:
    __slots__ = ('_client', '_known', '_name')

    def __init__(self, client: ClientBase, name: str) -> None:
        self._client, self._name = (client, name)
        self._known: str | None = None

    def _record(self, seen: _native._InspectionParts) -> Holder | None:
        ...

class Watch(WatchBase):
    __slots__ = ()

    def __iter__(self) -> Self:
        ...

    def __next__(self) -> Holder | None:
        ...
