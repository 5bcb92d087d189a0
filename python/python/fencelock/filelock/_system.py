"""The operating system's file lock, as filelock takes it: `flock`, or byte 0 on Windows."""

import builtins
import contextlib
import errno
import os
import sys

if sys.platform == "win32":
    import msvcrt

    _OPEN_FLAGS = os.O_RDWR

    def _lock(descriptor: int) -> None:
        msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)

    def _unlock(descriptor: int) -> None:
        os.lseek(descriptor, 0, os.SEEK_SET)
        msvcrt.locking(descriptor, msvcrt.LK_UNLCK, 1)

else:
    import fcntl

    # In a shared directory, another user could plant a symlink to one of this user's files.
    _OPEN_FLAGS = os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK

    def _lock(descriptor: int) -> None:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)

    def _unlock(descriptor: int) -> None:
        fcntl.flock(descriptor, fcntl.LOCK_UN)


class NotImplementedError(OSError, builtins.NotImplementedError):
    """The error without `flock`. Programs catch either base, and then use `SoftFileLock`."""


def try_lock(path: str, mode: int | None) -> int | None:
    """Returns the descriptor of the locked file; None if another holder has it.

    Raises:
        OSError: The file can't be opened, or its file system has no locks. In that case, the
            error is also a `NotImplementedError`.
    """
    descriptor = _open(path, mode)
    if descriptor is None:
        return None
    locked = False
    try:
        with contextlib.suppress(BlockingIOError, PermissionError):
            _lock(descriptor)
            # Some holders delete the file, and a lock on a deleted file excludes no other process.
            locked = os.fstat(descriptor).st_nlink > 0
    except OSError as error:
        if error.errno != errno.ENOSYS:
            raise
        advice = "the file system has no flock; use filelock's SoftFileLock, or another folder"
        raise NotImplementedError(error.errno, advice, path) from error
    finally:
        if not locked:
            os.close(descriptor)
    return descriptor if locked else None


def _open(path: str, mode: int | None) -> int | None:
    """Opens or creates the file. Returns None if another process interferes; the caller retries."""
    try:
        return os.open(path, _OPEN_FLAGS)
    except BlockingIOError:
        return None
    except FileNotFoundError:
        pass
    try:
        descriptor = os.open(
            path, _OPEN_FLAGS | os.O_CREAT | os.O_EXCL, 0o666 if mode is None else mode
        )
    except FileExistsError:
        return None
    try:
        if mode is not None and sys.platform != "win32":
            # Restore the bits that the umask removed. Some file systems reject `fchmod`.
            with contextlib.suppress(PermissionError):
                os.fchmod(descriptor, mode)
    except BaseException:
        os.close(descriptor)
        raise
    return descriptor


def unlock(descriptor: int) -> None:
    """Unlocks and closes the file. It is not deleted, as a waiter may have opened it."""
    # Either call frees the lock, so it is harmless if one fails.
    with contextlib.suppress(OSError):
        try:
            _unlock(descriptor)
        finally:
            os.close(descriptor)
