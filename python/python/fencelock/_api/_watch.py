"""Follows the leader of an election."""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, Self

from fencelock import _native
from fencelock._inspection import Holder, to_inspection
from fencelock._process import _greenlets
from fencelock._process._clients import has_cut_off
from fencelock.errors import ClosedError

if TYPE_CHECKING:
    from fencelock._api._base import ClientBase


class WatchBase:
    """The state of both watches. They are no generators, which a cancelled wait would end."""

    __slots__ = ("_client", "_known", "_name")

    def __init__(self, client: ClientBase, name: str) -> None:
        self._client, self._name = client, name
        # The id of the leader that was reported last; empty if nobody led.
        self._known: str | None = None

    def _record(self, seen: _native._InspectionParts) -> Holder | None:
        leader = to_inspection(self._name, seen).holder
        self._known = "" if leader is None else leader.id
        return leader


class Watch(WatchBase):
    """The iterator that `Election.watch` returns."""

    __slots__ = ()

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Holder | None:
        block, begin = self._client._native.await_change, self._client._native.begin_await_change
        try:
            return self._record(_greenlets.call(block, begin, self._name, self._known))
        except ClosedError as error:
            if has_cut_off(error):
                threading.Event().wait()
            raise
