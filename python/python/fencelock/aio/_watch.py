"""Follows the leader of an election in an event loop."""

from __future__ import annotations

from typing import Self

from fencelock._watch import WatchBase
from fencelock.aio._port import run_operation
from fencelock.client import Holder


class Watch(WatchBase):
    """The iterator that `Election.watch` returns."""

    __slots__ = ()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Holder | None:
        begin = self._client._native.begin_await_change
        return self._record(await run_operation(begin, self._name, self._known))
