"""Makes our lock of the one that a cache has described, so server and key stay the cache's."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final, TypeVar

from fencelock._drop_in.base import Base

LockT = TypeVar("LockT", bound=Base[Any])

_OPTIONS: Final = (
    "timeout",
    "sleep",
    "blocking",
    "blocking_timeout",
    "thread_local",
    "raise_on_release_error",
)


def keywords(settings: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the lock's keywords that a cache's settings give."""
    return {
        "client": settings.get("FENCELOCK_CLIENT"),
        "renew": settings.get("FENCELOCK_RENEW", False),
    }


def replaced(lock: Any, kind: type[LockT], settings: Mapping[str, Any]) -> LockT:
    """Returns a lock of this class with the same client, name and options."""
    options = {name: getattr(lock, name) for name in _OPTIONS if hasattr(lock, name)}
    return kind(getattr(lock, kind._library), lock.name, **keywords(settings), **options)
