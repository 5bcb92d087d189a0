from __future__ import annotations
import enum
import re
from collections import Counter, OrderedDict, deque
from collections.abc import Iterable, Mapping, MappingView
from string import Formatter
from types import MemberDescriptorType, SimpleNamespace
from typing import Any, Final
_ADDRESS: Final = re.compile(' at 0x[0-9a-fA-F]{6,}')
_SET_PROBLEM: Final = 'a set has no fixed order; pass sorted(…) of it'
_TEXT_TYPES: Final = (str, bytes, bytearray)
_MAX_NAME_BYTES: Final = 512

def _has_set(value: object) -> bool:
    ...

def _parts_of(value: object) -> list[object]:
    ...

def _items_text(items: Iterable[tuple[object, object]]) -> str:
    ...

def _keywords_text(items: Iterable[tuple[str, object]]) -> str:
    ...

def _sort_keys(value: Mapping[Any, Any], text: str) -> str:
    ...

def _in_fixed_order(value: object, text: str, outer: tuple[int, ...]=()) -> str:
    ...

def _stable_text(value: object, text: str) -> str:
    ...

class NameFormatter(Formatter):

    def convert_field(self, value: object, conversion: str | None) -> object:
        ...

    def format_field(self, value: tuple[object, str | None], format_spec: str) -> str:
        ...

class StrictNameFormatter(NameFormatter):

    def convert_field(self, value: object, conversion: str | None) -> object:
        ...
