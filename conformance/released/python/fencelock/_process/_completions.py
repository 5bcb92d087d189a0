from __future__ import annotations
import itertools
from collections.abc import Callable
from typing import Any, Generic, Protocol, TypeAlias, TypeVar, TypeVarTuple
from fencelock import _native
Ts = TypeVarTuple('Ts')
BeginOperation: TypeAlias = Callable[[_native.Port, int, *Ts], object]

class Receiver(Protocol):

    def done(self) -> bool:
        ...

    def set_result(self, result: Any, /) -> None:
        ...

    def set_exception(self, exception: Any, /) -> None:
        ...
ReceiverT = TypeVar('ReceiverT', bound=Receiver)

class CompletionQueue(Generic[ReceiverT]):
    __slots__ = ('__weakref__', 'native', 'operation_ids', 'receivers')

    def __init__(self) -> None:
        self.native = _native.Port()
        self.operation_ids = itertools.count()
        self.receivers: dict[int, ReceiverT] = {}

    def deliver(self) -> None:
        ...

    def dispatch(self, results: list[tuple[int, bool, Any]]) -> None:
        ...
