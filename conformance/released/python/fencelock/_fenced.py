from __future__ import annotations
from collections.abc import Sequence
from typing import Any, ClassVar, TypeAlias
from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock._arguments._options import check_fence, check_str
from fencelock._redis._clients import RedisClient
from fencelock._redis._sending import Sender
from fencelock.errors import BackendError, InvalidArgumentError
Word: TypeAlias = str | bytes | bytearray | memoryview | int | float
Command: TypeAlias = Sequence[Word]
SHA1, SOURCE = _native.fenced_script()

def check_lease(lease: object) -> _native.Lease:
    ...

class FencedBase:
    __slots__ = ('_fence', '_lease', '_mark', '_name', '_sender')
    _is_async: ClassVar[bool]

    def __init__(self, client: RedisClient, lease: LeaseBase | None, name: str | None, fence: int | None, mark: str | bytes | None) -> None:
        """Not for direct use: call `fenced`."""
        self._lease = None if lease is None else check_lease(lease)
        if self._lease is not None and name is None and (fence is None):
            self._name, self._fence = (self._lease.name, self._lease.fence)
        elif self._lease is None and name is not None and (fence is not None):
            self._name, self._fence = (check_str(name, 'the name'), check_fence(fence))
        else:
            raise InvalidArgumentError('give fenced() either a lease, or both name= and fence=')
        if mark is not None and (not isinstance(mark, (str, bytes))):
            raise InvalidArgumentError(f'the mark is of type {type(mark).__name__}; give the name of a key beside the data')
        self._sender = Sender(client, is_async=self._is_async)
        self._mark = self._sender.encode(mark) if isinstance(mark, str) else mark

    def _build_call(self, commands: tuple[Command, ...]) -> tuple[bytes, ...]:
        ...

    def _encode_command(self, command: Command) -> Command:
        ...

    def _read_reply(self, reply: list[Any]) -> list[Any]:
        ...

    def __repr__(self) -> str:
        ...

class Fenced(FencedBase):
    __slots__ = ()
    _is_async = False

    def run(self, *commands: Command) -> list[Any]:
        ...

def fenced(client: RedisClient, lease: LeaseBase | None=None, mark: str | bytes | None=None, *, name: str | None=None, fence: int | None=None) -> Fenced:
    ...
