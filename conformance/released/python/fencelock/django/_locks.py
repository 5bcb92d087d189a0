from __future__ import annotations
import sys
from collections.abc import Mapping
from typing import Any, Final, TypeVar, cast
from fencelock._drop_in.base import DropInBase
LockT = TypeVar('LockT', bound=DropInBase[Any])
_OPTIONS: Final = ('timeout', 'sleep', 'blocking', 'blocking_timeout', 'thread_local', 'raise_on_release_error')

def drop_in_options(settings: Mapping[str, Any]) -> dict[str, Any]:
    ...

def to_drop_in(lock: Any, kind: type[LockT], settings: Mapping[str, Any]) -> LockT:
    ...
