from __future__ import annotations
from collections.abc import Generator
from typing import Any, Self
from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock._fenced_file import Content, FilePath, open_arguments, to_bytes
from fencelock.aio._port import run_operation, run_uncancellable

class FencedFile:
    __slots__ = ('_arguments', '_native')

    def __init__(self, path: FilePath, lease: LeaseBase | None=None, *, fence: int | None=None) -> None:
        """Checks the lease. The arguments and errors are those of `fencelock.FencedFile`."""
        self._arguments = open_arguments(path, lease, fence)
        self._native: _native.FencedFile | None = None

    def __await__(self) -> Generator[Any, Any, Self]:
        ...

    async def _open(self) -> _native.FencedFile:
        ...

    async def read(self) -> bytes | None:
        ...

    async def replace(self, content: Content) -> None:
        ...

    def __repr__(self) -> str:
        ...
