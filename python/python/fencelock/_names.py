"""Fills the arguments of a call into the template of a lock's name."""

from __future__ import annotations

from string import Formatter


def _has_set(value: object) -> bool:
    """Whether a value is a set, or has one in its lists, tuples and dicts."""
    pending, seen = [value], set()
    while pending:
        item = pending.pop()
        if isinstance(item, (set, frozenset)):
            return True
        if isinstance(item, (list, tuple, dict)) and id(item) not in seen:
            seen.add(id(item))
            pending += [*item, *item.values()] if isinstance(item, dict) else item
    return False


class NameFormatter(Formatter):
    """Refuses sets, which each process may print in another order, and so get another lock."""

    def convert_field(self, value: object, conversion: str | None) -> object:
        if _has_set(value):
            raise ValueError("a set has no fixed order; pass sorted(…) of it")
        return super().convert_field(value, conversion)


class StrictNameFormatter(NameFormatter):
    """Also refuses None, and objects that print as their address."""

    def convert_field(self, value: object, conversion: str | None) -> object:
        kind = type(value)
        if value is None:
            raise ValueError("a value is None")
        if kind.__repr__ is object.__repr__ and kind.__str__ is object.__str__:
            raise ValueError(f"each {kind.__name__} would get another lock; name its id instead")
        return super().convert_field(value, conversion)
