"""Validation of the arguments of the public classes."""

import functools
import inspect
import math
import os
import reprlib
from collections.abc import Callable
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Final

from fencelock import _native
from fencelock._secrets import hide_passwords
from fencelock.errors import InvalidArgumentError

type Duration = int | float | timedelta
"""A duration: seconds as int or float, or a `timedelta`."""

type Pem = str | os.PathLike[str] | bytes
"""Certificates or a key in PEM: a file's path, or the text."""

type TlsParts = tuple[
    str | bytes | None,
    str | bytes | None,
    str | bytes | None,
    str | None,
    str | None,
    bool | None,
]
"""The TLS options of `connect`, in the order of its parameters. Paths are str, and PEM is bytes."""

DEFAULT_GROUP: Final = "default"
"""The metrics group of a lock that does not set `group`."""


class _DefaultTtl(float):
    """A TTL that was not given. As a number, it is the default of most stores."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "<the store's default>"

    def __str__(self) -> str:
        return str(float(self))


DEFAULT_TTL: Final[float] = _DefaultTtl(_native.DEFAULT_TTL)
"""The default of `ttl` in signatures, which leaves the choice to the engine."""


_repr = reprlib.Repr()
_repr.maxstring = _repr.maxother = _repr.maxlong = 200


def short_repr(value: object) -> str:
    """Returns a shortened `repr` for an error message."""
    try:
        # Hide passwords first: shortening could cut off the `@` or `password=` that marks one.
        return _repr.repr(hide_passwords(value) if isinstance(value, str) else value)
    except ValueError:  # An int with more digits than Python converts to str.
        return "a very large number"


def to_seconds(value: Duration, name: str) -> float:
    """Converts a duration to seconds, and rejects other values. `name` names the argument."""
    if isinstance(value, timedelta):
        number = value.total_seconds()
    elif isinstance(value, (int, float)) and not isinstance(value, bool):
        number = _to_float(value)
    else:
        raise InvalidArgumentError(
            f"{name} is {short_repr(value)}, of type {type(value).__name__}; give seconds as "
            "int or float, or a timedelta"
        )
    if not 0 <= number < math.inf:
        raise InvalidArgumentError(f"{name} is {short_repr(value)}; give a finite, positive time")
    return number


def _to_float(value: float) -> float:
    try:
        return float(value)
    except OverflowError:
        return math.inf


def optional_seconds(value: Duration | None, name: str) -> float | None:
    """Like `to_seconds`, but None stays None."""
    return None if value is None else to_seconds(value, name)


def check_bool(value: bool, name: str) -> bool:
    """Returns `value` if it is a bool, and raises otherwise."""
    if not isinstance(value, bool):
        raise InvalidArgumentError(f"{name} is {short_repr(value)}; give True or False")
    return value


def check_count(value: int, name: str, minimum: int = 0) -> int:
    """Returns `value` if it is an int from `minimum` up to 2^32 - 1, and raises otherwise."""
    # A bool is an int, but passing one is surely a mistake.
    if not isinstance(value, int) or isinstance(value, bool) or not minimum <= value < 2**32:
        raise InvalidArgumentError(
            f"{name} is {short_repr(value)}; give a whole number from {minimum} on"
        )
    return int(value)


def check_fence(value: int) -> int:
    """Returns `value` if it is an int that the engine can take. The engine checks its range."""
    if not isinstance(value, int) or isinstance(value, bool) or not 0 <= value < 2**64:
        raise InvalidArgumentError(
            f"the fence is {short_repr(value)}; give the fencing token of a lease, as an int"
        )
    return value


def timeout_seconds(timeout: Duration | None) -> float | None:
    """Converts the timeout of `acquire` to seconds. The error says what replaces -1 and False."""
    try:
        return optional_seconds(timeout, "timeout")
    except InvalidArgumentError as error:
        raise InvalidArgumentError(
            f"{error}; leave it out to wait without limit, or use try_acquire() for one attempt"
        ) from None


def check_str(value: object, name: str) -> str:
    """Returns `value` if it is a `str`, and raises otherwise."""
    if isinstance(value, str):
        return value
    advice = "give a str"
    if isinstance(value, bytes):
        advice += ", such as its decode()"
    elif isinstance(value, (set, frozenset)):
        advice += ', such as ",".join(sorted(…)), as a set has no fixed order'
    elif value is not None and not callable(value):
        advice += ", such as str(…) of it"
    # The value is not shown, as it may be a URL object with a password.
    raise InvalidArgumentError(f"{name} is of type {type(value).__name__}; {advice}")


def check_name(value: object) -> str:
    """Returns a lock's name if it is a `str`, and raises otherwise."""
    if isinstance(value, (list, tuple)):
        raise InvalidArgumentError(
            f"the name is of type {type(value).__name__}; give a str. For several locks, write "
            "client.lock_all(names)"
        )
    return check_str(value, "the name")


def check_url(value: object) -> str:
    """Returns the URL if it is a `str`, and raises otherwise."""
    if isinstance(value, os.PathLike):
        raise InvalidArgumentError("the URL is a path; write file: before it, as a str")
    if isinstance(value, (list, tuple, set, frozenset)):
        raise InvalidArgumentError(
            f"the URL is of type {type(value).__name__}; give one URL or one Redis client. Unlike "
            "Redlock, fencelock uses one server with replicas, not a majority of servers. The "
            "hosts of Sentinels or a cluster go into one URL, as in redis://h1:26379,h2:26379"
        )
    if any(kind.__module__.startswith("kazoo.") for kind in type(value).__mro__):
        raise InvalidArgumentError(
            "the URL is a client of kazoo, whose session fencelock can't share; give its hosts "
            "as a URL, as in zookeeper://h1:2181,h2:2181"
        )
    return check_str(value, "the URL")


def optional_str(value: str | None, name: str) -> str | None:
    """Like `check_str`, but None stays None."""
    return None if value is None else check_str(value, name)


def _check_named_text(value: str, name: str) -> str:
    return check_str(value, f"the {name}")


def check_until_commit(value: bool | None, name: str = "until_commit") -> bool:
    """Like `check_bool`, but None stands for the default, True."""
    return value is None or check_bool(value, name)


LOCK_OPTIONS: Final[dict[str, tuple[object, Callable[[Any, str], object]]]] = {
    "ttl": (DEFAULT_TTL, to_seconds),
    "renew": (True, check_bool),
    "max_hold": (None, to_seconds),
    "label": ("", _check_named_text),
    "group": (DEFAULT_GROUP, _check_named_text),
    "min_replicas": (0, check_count),
    "shared": (False, check_bool),
    "slots": (None, functools.partial(check_count, minimum=1)),
    "linger": (None, to_seconds),
    "confirm_release": (True, check_bool),
    "outlast_outage": (False, check_bool),
    "until_commit": (True, check_until_commit),
}
"""The engine's name of each option, with its default in signatures and its validator."""


@dataclass(frozen=True, slots=True)
class LockOptions:
    """The validated options of a lock. Locks with equal options share one of these objects."""

    ttl: float
    renew: bool
    max_hold: float | None
    label: str
    group: str
    min_replicas: int
    shared: bool
    slots: int | None
    linger: float | None
    confirm_release: bool
    outlast_outage: bool
    until_commit: bool
    given: tuple[tuple[str, object], ...]
    native: _native.Settings


def _is_default(value: object, default: object) -> bool:
    return type(value) is type(default) and value == default


# Programs create a lock for each order or user, but use few sets of options. The cache is `typed`,
# as an invalid value may equal a valid one, such as `ttl=True` and `ttl=1`.
@functools.lru_cache(maxsize=128, typed=True)
def _convert_lock_options(*given: object) -> LockOptions:
    values: dict[str, Any] = {}
    pairs = []
    for value, (name, (default, check)) in zip(given, LOCK_OPTIONS.items(), strict=True):
        values[name] = checked = default if _is_default(value, default) else check(value, name)
        # The engine chooses its own default, which for `ttl` and `min_replicas` is the URL's.
        if not _is_default(checked, default):
            pairs.append((name, checked))
    return LockOptions(**values, given=tuple(pairs), native=_native.Settings(pairs))


def lock_options(*given: Any) -> LockOptions:  # noqa: ANN401
    """Validates the options of a lock, given in the order of `LOCK_OPTIONS`.

    They go by position, as keywords would make the cache's key three times as long.
    """
    try:
        return _convert_lock_options(*given)
    except TypeError:
        # A value can't be hashed. It is validated below, so that its error has no such context.
        pass
    return _convert_lock_options.__wrapped__(*given)


def deferred_kind(value: object) -> str | None:
    """Names the kind of a coroutine or generator function; returns None for other values."""
    kinds: dict[str, Callable[[object], bool]] = {
        "a coroutine function": inspect.iscoroutinefunction,
        "an async generator function": inspect.isasyncgenfunction,
        "a generator function": inspect.isgeneratorfunction,
    }
    called = getattr(value, "__call__", None)  # noqa: B004 -- inspects callable objects
    found = (kind for kind, is_kind in kinds.items() if is_kind(value) or is_kind(called))
    return next(found, None)


def check_callback[CallbackT: Callable[..., object]](
    value: CallbackT, name: str, *, allow: str | None = None
) -> CallbackT:
    """Validates a callback. Coroutine and generator functions are rejected, except for `allow`."""
    if not callable(value):
        raise InvalidArgumentError(
            f"{name} is {short_repr(value)}, which can't be called; give a function"
        )
    kind = deferred_kind(value)
    if kind is not None and kind != allow:
        raise InvalidArgumentError(
            f"{name} is {short_repr(value)}, {kind}, whose body a plain call does not run; give a "
            "plain function"
        )
    return value


def check_on_lost[CallbackT: Callable[..., object]](value: CallbackT) -> CallbackT:
    """Checks an `on_lost` callback. A generator function is allowed, and runs to its end."""
    return check_callback(value, "on_lost", allow="a generator function")


def optional_pem(value: Pem | None, name: str) -> str | bytes | None:
    """Returns a path as `str` and PEM as `bytes`. Errors never show the value."""
    if isinstance(value, os.PathLike):
        value = os.fspath(value)
    if isinstance(value, str) and "-----BEGIN" in value:
        return value.encode()
    if value is None or isinstance(value, (str, bytes)):
        return value
    raise InvalidArgumentError(
        f"{name} is of type {type(value).__name__}; give a path, or PEM as bytes or str"
    )


def tls_parts(
    ca: Pem | None,
    cert: Pem | None,
    key: Pem | None,
    server_name: str | None,
    min_version: str | None,
    danger_accept_invalid_certs: bool | None,
) -> TlsParts:
    """Returns the TLS options in the engine's form."""
    if danger_accept_invalid_certs not in (None, True, False):
        raise InvalidArgumentError(
            "danger_accept_invalid_certs is not True or False; leave it out, and give the "
            "server's CA as tls_ca"
        )
    return (
        optional_pem(ca, "tls_ca"),
        optional_pem(cert, "tls_cert"),
        optional_pem(key, "tls_key"),
        optional_str(server_name, "tls_server_name"),
        optional_str(min_version, "tls_min_version"),
        danger_accept_invalid_certs,
    )
