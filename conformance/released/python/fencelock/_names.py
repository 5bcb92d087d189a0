from __future__ import annotations
from string import Formatter

def _has_set(value: object) -> bool:
    ...

class NameFormatter(Formatter):

    def convert_field(self, value: object, conversion: str | None) -> object:
        ...

class StrictNameFormatter(NameFormatter):

    def convert_field(self, value: object, conversion: str | None) -> object:
        ...
