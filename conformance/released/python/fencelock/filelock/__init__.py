from typing import TYPE_CHECKING
from fencelock.filelock._base import BaseFileLock
from fencelock.filelock._sync import AcquireReturnProxy, FileLock
from fencelock.filelock._waits import Timeout
__all__ = ['AcquireReturnProxy', 'AsyncFileLock', 'BaseFileLock', 'FileLock', 'Timeout']
if TYPE_CHECKING:
    from fencelock.filelock._async import AsyncFileLock
else:

    def __getattr__(name: str) -> object:
        ...
