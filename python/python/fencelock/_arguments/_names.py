"""Fills the arguments of a call into the template of a lock's name.

Equal arguments must give one name in every process. So dicts are written in the order of their
keys, and a value that prints a set or an address is refused.
"""

import enum
import re
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable, Mapping, MappingView
from string import Formatter
from types import MemberDescriptorType, SimpleNamespace
from typing import Any, Final

_ADDRESS: Final = re.compile(r" at 0x[0-9a-fA-F]{6,}")
_SET_PROBLEM: Final = "a set has no fixed order; pass sorted(…) of it"
_TEXT_TYPES: Final = (str, bytes, bytearray)
_MAX_NAME_BYTES: Final = 512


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


def _parts_of(value: object) -> list[object]:
    """Returns the items and attributes of a value, which its text may include."""
    if isinstance(value, Mapping):
        return [*value, *value.values()]
    if isinstance(value, (list, tuple, deque, MappingView)):
        return list(value)  # type: ignore[arg-type]
    members = (member for kind in type(value).__mro__ for member in vars(kind).values())
    slots = [member.__name__ for member in members if isinstance(member, MemberDescriptorType)]
    attributes = getattr(value, "__dict__", {}).values()
    return [*attributes, *(getattr(value, slot, None) for slot in slots)]


def _items_text(items: Iterable[tuple[object, object]]) -> str:
    return "{" + ", ".join(f"{key!r}: {item!r}" for key, item in items) + "}"


def _keywords_text(items: Iterable[tuple[str, object]]) -> str:
    return "(" + ", ".join(f"{key}={item!r}" for key, item in items) + ")"


def _sort_keys(value: Mapping[Any, Any], text: str) -> str:
    """Rewrites a mapping in `text` with sorted keys."""
    try:
        keys = sorted(value)
    except TypeError:
        keys = sorted(value, key=repr)
    printed, wanted = list(value.items()), [(key, value[key]) for key in keys]
    if isinstance(value, Counter):
        # A counter prints its largest counts first.
        printed, wanted = value.most_common(), sorted(wanted, key=lambda item: -item[1])
    return text.replace(_items_text(printed), _items_text(wanted))


def _in_fixed_order(value: object, text: str, outer: tuple[int, ...] = ()) -> str:
    """Returns `text`, which shows `value`, with the keys of each dict sorted.

    Raises:
        ValueError: The text shows a set, or a view of a dict.
    """
    if isinstance(value, (set, frozenset, MappingView)) and len(value) > 1:
        raise ValueError(_SET_PROBLEM)
    if isinstance(value, (*_TEXT_TYPES, enum.Enum, type)) or id(value) in outer:
        return text
    if isinstance(value, SimpleNamespace):
        items = vars(value).items()
        text = text.replace(_keywords_text(items), _keywords_text(sorted(items)))
    # Only the text of a dict, a set, a view or a namespace has one of these.
    if not any(sign in text for sign in ("{", "dict_", "namespace(")):
        return text
    if isinstance(value, Mapping) and not isinstance(value, OrderedDict):
        text = _sort_keys(value, text)
    for part in _parts_of(value):
        if (shown := repr(part)) in text:
            text = text.replace(shown, _in_fixed_order(part, shown, (*outer, id(value))))
    return text


def _stable_text(value: object, text: str) -> str:
    """Returns the text of `value` that is the same in every process, or raises `ValueError`."""
    if isinstance(value, _TEXT_TYPES):
        return text
    if _ADDRESS.search(text):
        raise ValueError(
            f"a {type(value).__name__} prints an address, so each process would get another lock; "
            "name its id instead"
        )
    return _in_fixed_order(value, text)


class NameFormatter(Formatter):
    """Writes equal values alike, and refuses those that each process may print differently."""

    def convert_field(self, value: object, conversion: str | None) -> object:
        if _has_set(value):
            raise ValueError(_SET_PROBLEM)
        # `format_field` converts the value, as only it knows whether the text is cut short.
        return value, conversion

    def format_field(self, value: tuple[object, str | None], format_spec: str) -> str:
        given, conversion = value
        converted = super().convert_field(given, conversion)
        text = format(converted, format_spec)
        if len(text) > _MAX_NAME_BYTES:
            # The engine refuses this name in any order, and sorting takes quadratic time.
            return text
        if conversion is None:
            return _stable_text(given, text)
        if conversion == "a":
            stable = _stable_text(given, repr(given)).encode("ascii", "backslashreplace").decode()
        else:
            stable = _stable_text(given, converted)
        return format(stable, format_spec)


class StrictNameFormatter(NameFormatter):
    """Also refuses None, and objects that print as their address."""

    def convert_field(self, value: object, conversion: str | None) -> object:
        kind = type(value)
        if value is None:
            raise ValueError("a value is None")
        if kind.__repr__ is object.__repr__ and kind.__str__ is object.__str__:
            raise ValueError(f"each {kind.__name__} would get another lock; name its id instead")
        return super().convert_field(value, conversion)
