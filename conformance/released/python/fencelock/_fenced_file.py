from __future__ import annotations
import os
from typing import TypeAlias
from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock._arguments._options import check_fence
from fencelock._fenced import check_lease
from fencelock._process import _greenlets
from fencelock.errors import InvalidArgumentError
FilePath: TypeAlias = str | bytes | os.PathLike[str] | os.PathLike[bytes]
Content: TypeAlias = bytes | bytearray | memoryview | str

def open_arguments(path: FilePath, lease: LeaseBase | None, fence: int | None) -> tuple[str, int, str | None]:
    ...

def to_bytes(content: Content) -> bytes:
    ...

class FencedFile:
    __slots__ = ('_arguments', '_native')

    def __init__(self, path: FilePath, lease: LeaseBase | None=None, *, fence: int | None=None) -> None:
        """Opens the file. It need not exist, but its folder must.

        Args:
            path: The file's path.
            lease: The lease to write under. It is checked only now.
            fence: The fencing token, for a process that has no lease.

        Raises:
            LockLostError: The lease was lost, or a newer holder has opened the file.
            NotHeldError: The lease was released.
            InvalidArgumentError: An argument can't be used, or the folder is missing.
            DeniedError: The process lacks a permission.
            BackendError: The file system failed.
        """
        self._arguments = open_arguments(path, lease, fence)
        self._native = _greenlets.call(_native.FencedFile, _native.FencedFile.begin_open, *self._arguments)

    def read(self) -> bytes | None:
        ...

    def replace(self, content: Content) -> None:
        ...

    def __repr__(self) -> str:
        ...
