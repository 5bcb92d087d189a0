"""Checks of arguments, for all classes."""

from __future__ import annotations

import inspect
import math
import os
import reprlib
from collections.abc import Callable
from datetime import timedelta
from typing import Final, TypeAlias, TypeVar

from fencelock.errors import InvalidArgumentError

Duration: TypeAlias = int | float | timedelta
"""A time: seconds as int or float, or a `timedelta`."""

Pem: TypeAlias = str | os.PathLike[str] | bytes
"""Certificates or a key in PEM: a file's path, or the text."""

TlsParts: TypeAlias = tuple[
    str | bytes | None,
    str | bytes | None,
    str | bytes | None,
    str | None,
    str | None,
    bool | None,
]
"""CA, certificate, key (paths as str, PEM as bytes), server name, oldest version, danger."""

DEFAULT_GROUP: Final = "default"
"""The group of a lock that names none."""


_short = reprlib.Repr()
_short.maxstring = _short.maxother = _short.maxlong = 200


def shown(value: object) -> str:
    """Shortens a value for an error."""
    try:
        return _short.repr(value)
    except ValueError:  # An int of more digits than Python writes.
        return "a very large number"


def seconds(value: Duration, what: str) -> float:
    """Returns a duration in seconds, and refuses other values."""
    if isinstance(value, timedelta):
        number = value.total_seconds()
    elif isinstance(value, (int, float)) and not isinstance(value, bool):
        number = _float(value)
    else:
        raise InvalidArgumentError(
            f"{what} is {shown(value)}, of type {type(value).__name__}; give seconds as int or "
            "float, or a timedelta"
        )
    if not 0 <= number < math.inf:
        raise InvalidArgumentError(f"{what} is {shown(value)}; give a finite time of 0 or more")
    return number


def _float(value: float) -> float:
    try:
        return float(value)
    except OverflowError:
        return math.inf


def optional_seconds(value: Duration | None, what: str) -> float | None:
    """As `seconds`, but None stays None."""
    return None if value is None else seconds(value, what)


def flag(value: bool, what: str) -> bool:
    """Returns a bool, and refuses other values."""
    if not isinstance(value, bool):
        raise InvalidArgumentError(f"{what} is {shown(value)}; give True or False")
    return value


def whole(value: int, what: str, least: int = 0) -> int:
    """Returns a whole number, and refuses other values."""
    # A bool is an int, but surely a slip.
    if not isinstance(value, int) or isinstance(value, bool) or not least <= value < 2**32:
        raise InvalidArgumentError(f"{what} is {shown(value)}; give a whole number from {least} on")
    return value


def time_to_wait(timeout: Duration | None) -> float | None:
    """Checks the timeout of `acquire`. The error helps users of threading's -1 and False."""
    try:
        return optional_seconds(timeout, "timeout")
    except InvalidArgumentError as error:
        raise InvalidArgumentError(
            f"{error}; leave it out to wait without limit, or use try_acquire() for one attempt"
        ) from None


def text(value: object, what: str) -> str:
    """Returns a `str`, and refuses other values."""
    if isinstance(value, str):
        return value
    advice = "give a str"
    if isinstance(value, bytes):
        advice += ", such as its decode()"
    elif value is not None and not callable(value):
        advice += ", such as str(…) of it"
    # The value is not shown, as it may be a URL object with a password.
    raise InvalidArgumentError(f"{what} is of type {type(value).__name__}; {advice}")


def url_text(value: object) -> str:
    """Checks a URL."""
    if isinstance(value, os.PathLike):
        raise InvalidArgumentError("the URL is a path; write file: before it, as a str")
    return text(value, "the URL")


def optional_text(value: str | None, what: str) -> str | None:
    """As `text`, but None stays None."""
    return None if value is None else text(value, what)


CallbackT = TypeVar("CallbackT", bound=Callable[..., object])


def deferred(value: object) -> str | None:
    """Names the kind of a function whose body a plain call does not run; None for others."""
    kinds: dict[str, Callable[[object], bool]] = {
        "a coroutine function": inspect.iscoroutinefunction,
        "an async generator function": inspect.isasyncgenfunction,
        "a generator function": inspect.isgeneratorfunction,
    }
    called = getattr(value, "__call__", None)  # noqa: B004 -- an object with one
    found = (kind for kind, is_kind in kinds.items() if is_kind(value) or is_kind(called))
    return next(found, None)


def callback(value: CallbackT, what: str, *, may_be: str | None = None) -> CallbackT:
    """Checks a callback. A deferred function is refused, unless the caller runs its body."""
    if not callable(value):
        raise InvalidArgumentError(
            f"{what} is {shown(value)}, which can't be called; give a function"
        )
    kind = deferred(value)
    if kind is not None and kind != may_be:
        raise InvalidArgumentError(
            f"{what} is {shown(value)}, {kind}, whose body a plain call does not run; give a plain "
            "function"
        )
    return value


def on_lost(value: CallbackT) -> CallbackT:
    """Checks an `on_lost` callback. A generator function is allowed, and runs to its end."""
    return callback(value, "on_lost", may_be="a generator function")


def optional_pem(value: Pem | None, what: str) -> str | bytes | None:
    """Returns a path as `str` and PEM as `bytes`. Errors never show the value."""
    if isinstance(value, os.PathLike):
        value = os.fspath(value)
    if isinstance(value, str) and "-----BEGIN" in value:
        return value.encode()
    if value is None or isinstance(value, (str, bytes)):
        return value
    raise InvalidArgumentError(
        f"{what} is of type {type(value).__name__}; give a path, or PEM as bytes or str"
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
        optional_text(server_name, "tls_server_name"),
        optional_text(min_version, "tls_min_version"),
        danger_accept_invalid_certs,
    )
