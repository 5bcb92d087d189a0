from __future__ import annotations
import threading
from typing import Self
from fencelock._api._watch import WatchBase
from fencelock._process._clients import has_cut_off
from fencelock.aio._port import run_operation
from fencelock.client import Holder
from fencelock.errors import ClosedError

class Watch(WatchBase):
    __slots__ = ()

    def __aiter__(self) -> Self:
        ...

    async def __anext__(self) -> Holder | None:
        ...
