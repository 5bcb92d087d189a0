"""Refuses fencelock's own URL parameters in a Redis client that was made from such a URL.

fencelock can't apply them: the library's own locks ignore them, so the two kinds of lock would no
longer exclude each other.
"""

from typing import Final

from fencelock.errors import InvalidArgumentError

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


def refuse_parameters(client: object, *, has_prefix: bool = False) -> None:
    """Refuses a parameter that would have no effect.

    With `has_prefix`, the program has given the prefix as an option, so the URL may have one, too.

    Raises:
        InvalidArgumentError: The client has such a parameter.
    """
    for name in _find(client, _OTHERS if has_prefix else _OTHERS | _PREFIXES):
        raise InvalidArgumentError(
            f"the Redis client has fencelock's parameter {name}, which has no effect there; write "
            "fencelock.connect(url), and as the URL may name other locks, first stop all programs "
            "that lock through this client. To keep their locks, remove the parameter instead"
        )
