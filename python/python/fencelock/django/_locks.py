"""Converts a cache's own lock to a drop-in, so that the server and the key stay the cache's."""

import sys
from collections.abc import Mapping
from typing import Any, Final, cast

from fencelock._drop_in.base import DropInBase

_OPTIONS: Final = (
    "timeout",
    "sleep",
    "blocking",
    "blocking_timeout",
    "thread_local",
    "raise_on_release_error",
)


def drop_in_options(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the drop-in's keyword arguments from a cache's settings."""
    return {
        "client": settings.get("FENCELOCK_CLIENT"),
        "renew": settings.get("FENCELOCK_RENEW", False),
    }


def to_drop_in[LockT: DropInBase[Any]](
    lock: Any, kind: type[LockT], settings: Mapping[str, Any]
) -> LockT:
    """Returns a lock of class `kind` with the client, name and options of `lock`.

    A lock of a custom class is returned unchanged, as its methods must still run.
    """
    if type(lock) is not sys.modules[kind._library + kind._lock_module].Lock:
        return cast("LockT", lock)
    options = {name: getattr(lock, name) for name in _OPTIONS if hasattr(lock, name)}
    return kind(getattr(lock, kind._library), lock.name, **drop_in_options(settings), **options)
