"""Finds out whether a client of fencelock sees the keys that a Redis client writes.

Each check is a generator of the steps that it waits for, so that threads and tasks share its code.
`run_check` and `run_check_async` perform the steps.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Generator
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias, TypeVar

from fencelock._arguments._warnings import warn_once
from fencelock._process import _greenlets
from fencelock._redis._calls import Call, can_call
from fencelock._redis._clients import library_of
from fencelock.errors import FencelockError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from fencelock._api._base import ClientBase

T = TypeVar("T")

PROBE_EXPIRY_MS: Final = 60_000
"""How long a probe's key stays if it is in a place where it can't be deleted."""

_RELEASE: Final = 1
"""The engine's code for the action that deletes a key if it has a certain value."""


class Probe(NamedTuple):
    """A short-lived key that the Redis client writes, and the engine then has to find."""

    key: str
    token: bytes

    @classmethod
    def beside(cls, name: str) -> Probe:
        """Returns a probe whose key begins like a lock's, so that an ACL treats both alike."""
        token = os.urandom(8).hex()
        return cls(f"{name[:120]}:fl:probe:{token}", token.encode())

    @property
    def release_arguments(self) -> tuple[str, bytes, int, float, None]:
        """The arguments of the engine's `token_action` that deletes the key."""
        return self.key, self.token, _RELEASE, 0, None

    def write(self, theirs: object) -> Call:
        """Has the Redis client set the key as the library's lock does, unless it exists."""
        return self.call(theirs, "set", self.token, nx=True, px=PROBE_EXPIRY_MS)

    def call(self, theirs: object, method: str, *args: object, **options: object) -> Call:
        """Calls a method of the Redis client with the key, in UTF-8 whatever its encoding is."""
        key = self.key if self.key.isascii() else self.key.encode()
        return Call(theirs, method, key, *args, **options)


class Search(NamedTuple):
    """The step in which the engine deletes a probe. Its result is whether the key existed."""

    client: ClientBase
    probe: Probe


Check: TypeAlias = Generator[Call | Search, bool | None, T]


def is_token(reply: object, token: bytes) -> bool:
    """Whether a reply is this token, which is ASCII. The client may have decoded it."""
    return reply == (token.decode() if isinstance(reply, str) else token)


def compare_keys(theirs: object, ours: ClientBase, probe: Probe, write: Call) -> Check[bool | None]:
    """Returns whether both clients see the same keys; None if that can't be told.

    `write` is the probe's write. A read would prove nothing, as it may go to a replica that lags.
    After False, the probe's key still exists.
    """
    yield write
    if write.reply is not True:
        return None
    is_found = yield Search(ours, probe)
    if is_found is not False:
        return is_found
    # A mock has written nothing, and a server may have lost the key. Otherwise this write fails.
    yield (again := probe.write(theirs))
    return False if again.reply is None else None


def warn_of_other_keys(given: object, ours: ClientBase, *, is_async: bool) -> Check[None]:
    """Warns if `connect` was given a Redis client that has other keys than its settings say."""
    if not library_of(given) or ours._store[1] or not can_call(given, is_async=is_async):
        return
    probe = Probe.beside("connect")
    if (yield from compare_keys(given, ours, probe, probe.write(given))) is False:
        yield probe.call(given, "delete")
        warn_once(
            f"the Redis client does not see the keys of {ours.server}, which its settings name, as "
            "after select(); fencelock's locks stay there, and don't exclude locks that are taken "
            "through that client; to move them, stop all its programs, and connect by a URL"
        )


def run_check(check: Check[T]) -> T:
    """Performs the steps of a check on this thread, and returns its result."""
    result = None
    while True:
        try:
            step = check.send(result)
        except StopIteration as end:
            outcome: T = end.value
            return outcome
        result = None
        if isinstance(step, Call):
            step.wait()
            continue
        native, arguments = step.client._native, step.probe.release_arguments
        hub = _greenlets.current_hub()
        with contextlib.suppress(FencelockError):
            if hub is None:
                result = native.token_action(*arguments) is not None
            else:
                result = hub.run(native.begin_token_action, *arguments) is not None


async def run_check_async(check: Check[T], run_operation: Callable[..., Awaitable[Any]]) -> T:
    """Like `run_check`, in an event loop. `run_operation` awaits an operation of the engine."""
    result = None
    while True:
        try:
            step = check.send(result)
        except StopIteration as end:
            outcome: T = end.value
            return outcome
        result = None
        if isinstance(step, Call):
            await step.wait_async()
            continue
        begin = step.client._native.begin_token_action
        with contextlib.suppress(FencelockError):
            result = await run_operation(begin, *step.probe.release_arguments) is not None
