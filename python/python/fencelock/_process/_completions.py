"""Delivers the results of engine operations to an event loop or a greenlet hub.

Each loop watches one descriptor. It becomes readable when the server responds on the loop's own
connection, or when the engine has completed an operation.
"""

import itertools
from collections.abc import Callable
from typing import Any, Protocol

from fencelock import _native

type BeginOperation[*Ts] = Callable[[_native.Port, int, *Ts], object]
"""A `begin_*` function of the extension. It takes the port and the id to report the result with.

If it returns True, the operation has succeeded at once, and nothing is reported.
"""


class Receiver(Protocol):
    """Receives the result of one operation. `asyncio.Future` is an example."""

    def done(self) -> bool:
        """Whether the receiver has stopped waiting, so that the result should be dropped."""

    def set_result(self, result: Any, /) -> None:  # noqa: ANN401 -- as in Future
        """Delivers the operation's result."""

    def set_exception(self, exception: Any, /) -> None:  # noqa: ANN401 -- as in Future
        """Delivers the operation's error."""


class CompletionQueue[ReceiverT: Receiver]:
    """The pending operations of one event loop or hub, with the port on which they complete."""

    __slots__ = ("__weakref__", "native", "operation_ids", "receivers")

    def __init__(self) -> None:
        self.native = _native.Port()
        self.operation_ids = itertools.count()
        self.receivers: dict[int, ReceiverT] = {}

    def deliver(self) -> None:
        """Passes each result to its receiver. Called when the descriptor is readable."""
        self.dispatch(self.native.fetch())

    def dispatch(self, results: list[tuple[int, bool, Any]]) -> None:
        """Passes each fetched result to its receiver."""
        for operation_id, is_error, result in results:
            receiver = self.receivers.pop(operation_id, None)
            # If the result is a lease that has no receiver, dropping it here releases it.
            if receiver is None or receiver.done():
                continue
            if is_error:
                receiver.set_exception(result)
            else:
                receiver.set_result(result)
