"""Logs likely mistakes that can't be refused, as a correct program may do the same."""

import functools
from collections.abc import Callable

from fencelock._process import _events


@functools.lru_cache(maxsize=1024)
def warn_once(message: str, lock: str | None = None) -> None:
    """Logs a warning unless it is a recent one, as a mistake recurs with each request."""
    _events.logger.warning("%s", message, extra=_events.log_extra(lock))


def function_name(function: Callable[..., object]) -> str:
    """Names a function for a message. Its `repr` could show the arguments of a partial."""
    name = getattr(function, "__qualname__", type(function).__qualname__)
    return f"{getattr(function, '__module__', None)}.{name}"
