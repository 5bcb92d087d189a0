from __future__ import annotations
import builtins
import contextlib
import errno
import os
import sys
if sys.platform == 'win32':
    import msvcrt
    _OPEN_FLAGS = os.O_RDWR

    def _lock(descriptor: int) -> None:
        ...

    def _unlock(descriptor: int) -> None:
        ...
else:
    import fcntl
    _OPEN_FLAGS = os.O_RDWR | os.O_NOFOLLOW | os.O_NONBLOCK

    def _lock(descriptor: int) -> None:
        ...

    def _unlock(descriptor: int) -> None:
        ...

class NotImplementedError(OSError, builtins.NotImplementedError):
    pass

def try_lock(path: str, mode: int | None) -> int | None:
    ...

def _open(path: str, mode: int | None) -> int | None:
    ...

def unlock(descriptor: int) -> None:
    ...
