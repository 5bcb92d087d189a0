"""Lets dataclasses read the pickles of earlier releases, on every version of Python."""

from typing import TypeVar

_Class = TypeVar("_Class", bound=type)


def keep_setstate(cls: _Class) -> _Class:
    """Restores the `__setstate__` that a dataclass has saved as `_setstate`.

    Early versions of Python 3.11, such as Debian 12's, replace it in a frozen class with slots.
    """
    setattr(cls, "__setstate__", vars(cls)["_setstate"])  # noqa: B010 - mypy rejects an assignment
    return cls
