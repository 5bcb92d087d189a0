"""A file that only the newest holder of a lock can replace."""

import os

from fencelock import _native
from fencelock._api._base import LeaseBase
from fencelock._arguments._options import check_fence
from fencelock._fenced import check_lease
from fencelock._process import _greenlets
from fencelock.errors import InvalidArgumentError

type FilePath = str | bytes | os.PathLike[str] | os.PathLike[bytes]
type Content = bytes | bytearray | memoryview | str


def open_arguments(
    path: FilePath, lease: LeaseBase | None, fence: int | None
) -> tuple[str, int, str | None]:
    """Checks the arguments and the lease. Returns the path, the fence and the lock's name."""
    if not isinstance(path, (str, bytes, os.PathLike)):
        raise InvalidArgumentError(f"the path is of type {type(path).__name__}; give a str or Path")
    if lease is None and fence is not None:
        return os.fsdecode(path), check_fence(fence), None
    if lease is None or fence is not None:
        raise InvalidArgumentError("give FencedFile either a lease or fence=")
    native = check_lease(lease)
    native.check()
    return os.fsdecode(path), native.fence, native.name


def to_bytes(content: Content) -> bytes:
    """Converts the content of a file to bytes. Errors never show it."""
    if isinstance(content, (bytes, bytearray, memoryview)):
        return bytes(content)
    if not isinstance(content, str):
        raise InvalidArgumentError(
            f"the content is of type {type(content).__name__}; give bytes or a str"
        )
    try:
        return content.encode()
    except UnicodeEncodeError:
        raise InvalidArgumentError("the content has lone surrogates; give it as bytes") from None


class FencedFile:
    """A file that a holder reads and replaces as a whole, and that no late holder can change.

    Once a holder has opened the file, the calls of all holders with a smaller fencing token fail.
    So open it before you read. The lock may be on any store, but must be exclusive. The folder
    `PATH.fence` keeps the greatest token: don't delete it.

    Calls block the calling thread; under gevent or eventlet, only the calling greenlet. The
    `replace` of a greenlet that is killed may still take effect. The object needs no closing.

    Examples:
        >>> import tempfile, fencelock
        >>> with tempfile.TemporaryDirectory() as folder, fencelock.connect() as client:
        ...     with client.lock("report") as lease:
        ...         file = fencelock.FencedFile(f"{folder}/report.txt", lease)
        ...         print(file.read())
        ...         file.replace("done")
        ...         print(file.read())
        None
        b'done'
    """

    __slots__ = ("_arguments", "_native")

    def __init__(
        self, path: FilePath, lease: LeaseBase | None = None, *, fence: int | None = None
    ) -> None:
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
        self._native = _greenlets.call(
            _native.FencedFile, _native.FencedFile.begin_open, *self._arguments
        )

    def read(self) -> bytes | None:
        """Returns the file's content; None if the file does not exist.

        Raises:
            LockLostError: A newer holder has opened the file.
            DeniedError: The process lacks a permission.
            BackendError: The file system failed.
        """
        return _greenlets.call(self._native.read, self._native.begin_read)

    def replace(self, content: Content) -> None:
        """Replaces the file atomically, and waits for the disk. A str is written as UTF-8.

        Raises:
            FencelockError: The same errors as `read`. The file is unchanged then, unless the error
                is `ambiguous`.
        """
        _greenlets.call(self._native.replace, self._native.begin_replace, to_bytes(content))

    def __repr__(self) -> str:
        """Shows the path and the fence."""
        return f"<fencelock.FencedFile {self._arguments[0]!r} fence={self._arguments[1]}>"
