from __future__ import annotations
from typing import Any
from fencelock._api._base import LeaseBase
from fencelock._fenced import SHA1, SOURCE, Command, FencedBase
from fencelock._redis._clients import RedisClient

class Fenced(FencedBase):
    __slots__ = ()
    _is_async = True

    async def run(self, *commands: Command) -> list[Any]:
        ...

def fenced(client: RedisClient, lease: LeaseBase | None=None, mark: str | bytes | None=None, *, name: str | None=None, fence: int | None=None) -> Fenced:
    ...
