"""The asynchronous `FencedFile`."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, Self

from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock._fenced_file import Content, FilePath, open_arguments, to_bytes
from fencelock.aio._port import run_operation, run_uncancellable


class FencedFile:
    """`fencelock.FencedFile` for asyncio, trio and anyio. Another thread waits for the disk.

    `await FencedFile(path, lease)` opens the file. Without that `await`, the first call opens it.

    Examples:
        >>> import asyncio, tempfile, fencelock.aio
        >>> async def main(folder: str) -> None:
        ...     async with fencelock.aio.connect() as client, client.lock("report") as lease:
        ...         file = await fencelock.aio.FencedFile(f"{folder}/report.txt", lease)
        ...         await file.replace("done")
        ...         print(await file.read())
        >>> with tempfile.TemporaryDirectory() as folder:
        ...     asyncio.run(main(folder))
        b'done'
    """

    __slots__ = ("_arguments", "_native")

    def __init__(
        self, path: FilePath, lease: LeaseBase | None = None, *, fence: int | None = None
    ) -> None:
        """Checks the lease. The arguments and errors are those of `fencelock.FencedFile`."""
        self._arguments = open_arguments(path, lease, fence)
        self._native: _native.FencedFile | None = None

    def __await__(self) -> Generator[Any, Any, Self]:
        """Opens the file, and returns this object. A cancelled call may still open the file."""
        yield from self._open().__await__()
        return self

    async def _open(self) -> _native.FencedFile:
        native = self._native or await run_operation(
            _native.FencedFile.begin_open, *self._arguments
        )
        self._native = native
        return native

    async def read(self) -> bytes | None:
        """Returns the file's content; None if the file does not exist. It is cancel-safe.

        Raises:
            FencelockError: The same errors as `fencelock.FencedFile.read`.
        """
        content: bytes | None = await run_operation((await self._open()).begin_read)
        return content

    async def replace(self, content: Content) -> None:
        """Replaces the file atomically, and waits for the disk. A str is written as UTF-8.

        A cancellation takes effect after the write, which could otherwise overwrite a later one.

        Raises:
            FencelockError: The same errors as `fencelock.FencedFile.replace`.
        """
        encoded = to_bytes(content)
        await run_uncancellable((await self._open()).begin_replace, encoded)

    def __repr__(self) -> str:
        """Shows the path and the fence."""
        return f"<fencelock.aio.FencedFile {self._arguments[0]!r} fence={self._arguments[1]}>"
