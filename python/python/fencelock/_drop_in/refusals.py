"""The library's exceptions for a server that refuses to serve, such as a full one."""

import functools
from importlib import import_module
from typing import Final

OOM_TEXT: Final = "command not allowed when used memory > 'maxmemory'. "
"""The library's text for a full server, which comes before ours."""

_CLASSES: Final = {
    "OOM": "OutOfMemoryError",
    "READONLY": "ReadOnlyError",
    "LOADING": "BusyLoadingError",
    "MASTERDOWN": "MasterDownError",
}
"""The library's exception for each code of the server. Other codes become a `ResponseError`."""


def make_refusal(library: str, code: str, *args: object) -> Exception:
    """Returns the library's exception for a code. It is also a `ConnectionError`, as any outage."""
    return _refusal_class(library, code)(*args)


def as_outage(library: str, error: Exception) -> Exception | None:
    """Returns the library's timeout or refusal as a `ConnectionError`; None for other errors."""
    exceptions = import_module(f"{library}.exceptions")
    if isinstance(error, exceptions.TimeoutError):
        outage: Exception = exceptions.ConnectionError(*error.args)
        return outage
    if not isinstance(error, exceptions.ResponseError):
        return None
    codes = (code for code, name in _CLASSES.items() if name == type(error).__name__)
    return make_refusal(library, next(codes, ""), *error.args)


@functools.cache
def _refusal_class(library: str, code: str) -> type[Exception]:
    exceptions = import_module(f"{library}.exceptions")
    # Older versions of the library lack some of the classes.
    original = getattr(exceptions, _CLASSES.get(code, ""), exceptions.ResponseError)

    def reduce(error: Exception) -> tuple[object, ...]:
        # A pickle can't name this class.
        return make_refusal, (library, code, *error.args), vars(error)

    members = {"__module__": __name__, "__reduce__": reduce}
    return type(original.__name__, (original, exceptions.ConnectionError), members)
