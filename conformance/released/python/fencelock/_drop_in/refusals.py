from __future__ import annotations
import functools
from importlib import import_module
from typing import Final
OOM_TEXT: Final = "command not allowed when used memory > 'maxmemory'. "
_CLASSES: Final = {'OOM': 'OutOfMemoryError', 'READONLY': 'ReadOnlyError', 'LOADING': 'BusyLoadingError', 'MASTERDOWN': 'MasterDownError'}

def make_refusal(library: str, code: str, *args: object) -> Exception:
    ...

@functools.cache
def _refusal_class(library: str, code: str) -> type[Exception]:
    ...
