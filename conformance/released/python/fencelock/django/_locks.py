from __future__ import annotations
from collections.abc import Mapping
from typing import Any, Final, TypeVar
from fencelock._drop_in.base import Base
LockT = TypeVar('LockT', bound=Base[Any])
SETTING: Final = 'FENCELOCK_CLIENT'
_OPTIONS: Final = ('timeout', 'sleep', 'blocking', 'blocking_timeout', 'thread_local', 'raise_on_release_error')

def replaced(lock: Any, kind: type[LockT], settings: Mapping[str, Any]) -> LockT:
    ...
