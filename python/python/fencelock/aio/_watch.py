"""Follows the leader of an election in an event loop."""

import threading
from typing import Self

from fencelock._api._watch import WatchBase
from fencelock._process._clients import has_cut_off
from fencelock.aio._port import run_operation
from fencelock.client import Holder
from fencelock.errors import ClosedError


class Watch(WatchBase):
    """The iterator that `Election.watch` returns."""

    __slots__ = ()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Holder | None:
        begin = self._client._native.begin_await_change
        try:
            return self._record(await run_operation(begin, self._name, self._known))
        except ClosedError as error:
            if has_cut_off(error):
                threading.Event().wait()
            raise
