from typing import TypeVar
_Class = TypeVar('_Class', bound=type)

def keep_setstate(cls: _Class) -> _Class:
    ...
