"""Works around two differences between wine and Windows.

windows.sh installs this file as `sitecustomize`, so it also applies to programs that tests start.
"""

import sys

if sys.platform == "win32":
    import _socket
    import errno
    import msvcrt
    import os

    # redis-py would set these socket options, which wine lacks.
    del _socket.TCP_KEEPCNT, _socket.TCP_KEEPIDLE, _socket.TCP_KEEPINTVL

    _wine_locking = msvcrt.locking

    def _locking(descriptor: int, mode: int, length: int, /) -> None:
        """Raises EACCES for any failure, as Microsoft's `_locking` does for a locked file.

        Wine leaves errno unchanged in that case, so a locked file can't be told from other errors.
        """
        try:
            _wine_locking(descriptor, mode, length)
        except OSError:
            raise OSError(errno.EACCES, os.strerror(errno.EACCES)) from None

    msvcrt.locking = _locking
