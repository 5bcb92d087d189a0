"""Reports fencelock's own URL parameters in a Redis client that was made from such a URL.

They are not followed: the library's own locks ignore them, and would then not be excluded.
"""

from __future__ import annotations

from typing import Final

from fencelock._arguments._warnings import warn_once

_PREFIXES: Final = {"prefix", "keyprefix"}
_OTHERS: Final = {
    "addr",
    "announced",
    "dangeracceptinvalidcerts",
    "dangeracceptunsafeserver",
    "database",
    "fenceretention",
    "recoverypause",
    "master",
    "minothersentinels",
    "minreplicas",
    "passwordfile",
    "sentinelpasswordfile",
    "tlsca",
    "tlscert",
    "tlscheckhostname",
    "tlskey",
    "tlsminversion",
    "tlsservername",
    "virtualhost",
}
"""The parameters that redis-py keeps without knowing them, in lower case without `_` and `-`."""


def _find(client: object, wanted: set[str]) -> list[str]:
    settings = getattr(getattr(client, "connection_pool", client), "connection_kwargs", None)
    names = settings if isinstance(settings, dict) else ()
    return [name for name in names if name.replace("_", "").replace("-", "").lower() in wanted]


def warn_of_parameters(client: object, *, has_prefix: bool = False) -> None:
    """Warns of each parameter that has no effect. An option for the prefix replaces the URL's."""
    for name in () if has_prefix else _find(client, _PREFIXES):
        warn_once(
            f"the Redis client has fencelock's parameter {name}, which has no effect there, so its "
            "locks don't exclude those of a URL with that prefix; to keep its locks, remove the "
            "parameter; to move to the URL's, stop all its programs, and use fencelock.connect(url)"
        )
    for name in _find(client, _OTHERS):
        warn_once(
            f"the Redis client has fencelock's parameter {name}, which has no effect there; to "
            "keep its locks, remove the parameter; to apply it, stop all its programs, as the URL "
            "may name other locks, and use fencelock.connect(url)"
        )
