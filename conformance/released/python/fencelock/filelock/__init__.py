from typing import TYPE_CHECKING
from fencelock.filelock._base import BaseFileLock
from fencelock.filelock._blocking import AcquireReturnProxy, FileLock
from fencelock.filelock._waits import Timeout
__all__ = ['AcquireReturnProxy', 'AsyncFileLock', 'BaseFileLock', 'FileLock', 'Timeout']
if TYPE_CHECKING:
    from fencelock.filelock._awaiting import AsyncFileLock
else:

    def __getattr__(name: str) -> object:
        ...
