"""Hides the password of a connection string that a program has given as a name or an option."""

import functools
import logging
import re
from collections.abc import Callable
from typing import Final

# `user:password@` counts as a login only after a URL's slashes, as a lock name such as
# `user:ann@example.com` has no password.
_PASSWORD: Final = re.compile(
    r"""
    (?P<before> (?: :/{1,2} | // ) [^\s:/@'"]* : ) (?P<login> [^\s'"]{1,512} ) (?=@)
    | (?P<key> (?: password | passwd | pwd ) = )
      (?P<value> \\?(?P<quote>['"]) [^\s:;,] .{0,512}? (?P=quote) | [^\s'",;]+ )
    """,
    re.IGNORECASE | re.VERBOSE,
)
_PLACEHOLDER: Final = re.compile(r"(?:password|secret|…|\.\.\.)[).`]*", re.IGNORECASE)
"""The placeholders for a password in fencelock's own messages, which need no hiding."""


def _hide(found: re.Match[str]) -> str:
    if _PLACEHOLDER.fullmatch(found["login"] or found["value"]):
        return found[0]
    return f"{found['before'] or found['key']}***"


def hide_passwords(text: str) -> str:
    """Replaces each password, as in `redis://user:password@host` or `password=…`, by `***`."""
    return _PASSWORD.sub(_hide, text)


def hiding_passwords[T](show: Callable[[T], str]) -> Callable[[T], str]:
    """Decorates a `__repr__` that shows a name or an option."""
    return functools.wraps(show)(lambda value: hide_passwords(show(value)))


def hiding_in_repr[T](kind: type[T]) -> type[T]:
    """Like `hiding_passwords`, for the generated `__repr__` of a dataclass."""
    kind.__repr__ = hiding_passwords(kind.__repr__)  # type: ignore[method-assign]
    return kind


def hide_in_record(record: logging.LogRecord) -> bool:
    """Hides the passwords in a log record. As a filter of the logger, it lets every record pass."""
    message = record.getMessage()
    if (hidden := hide_passwords(message)) != message:
        record.msg, record.args = hidden, ()
    fields = getattr(record, "fencelock", {})
    for field, value in fields.items():
        if isinstance(value, str):
            fields[field] = hide_passwords(value)
    return True
