"""Finds out whether a client of fencelock sees the keys that a Redis client writes.

Each check is a generator that yields its I/O as steps (`Call` or `Search`), so that blocking and
asynchronous callers share its code. `run_check` and `run_check_async` perform the steps on the
caller's thread or task. So a call of the Redis client waits and fails as the program's own calls
do.
"""

from __future__ import annotations

import enum
import inspect
import os
from collections.abc import Generator
from contextlib import suppress
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from fencelock._process import _greenlets
from fencelock._redis._sending import kind_of
from fencelock.errors import DeniedError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from fencelock._api._base import ClientBase


PROBE_EXPIRY_MS: Final = 60_000
"""How long a probe's key stays if its check ends without deleting it."""

_RELEASE: Final = 1
"""The engine's code for the action that deletes a key if it has a certain value."""


class Keys(enum.Enum):
    """What a probe has shown about the keys of the two clients."""

    SAME = enum.auto()
    DIFFERENT = enum.auto()
    UNWRITABLE = enum.auto()
    """The Redis client is a mock, or its ACL allows no probe."""
    UNPROVEN = enum.auto()
    """The probe has shown nothing, as when a full server has evicted or refused it."""


class Call(NamedTuple):
    """The step that calls a method of the Redis client. Its result is the reply."""

    client: Any
    method: str
    args: tuple[object, ...] = ()
    options: dict[str, object] | None = None

    def send(self) -> object:
        return getattr(self.client, self.method)(*self.args, **self.options or {})


class Search(NamedTuple):
    """The step in which the engine deletes a probe key. Its result is None if it finds no key."""

    client: ClientBase
    key: str
    token: bytes

    @property
    def arguments(self) -> tuple[str, bytes, int, float, None]:
        """The arguments of the engine's `token_action`."""
        return self.key, self.token, _RELEASE, 0, None


type Check[T] = Generator[Call | Search, object, T]


def can_call(client: object, *, is_async: bool) -> bool:
    """Whether a blocking or asynchronous caller can get replies from this client.

    A pipeline gives none, as it only collects commands.
    """
    client_class: type = client.__class__
    kind = kind_of(client_class)
    return kind.is_async == is_async and not kind.is_pipeline and hasattr(client, "set")


def has_class(error: Exception, name: str) -> bool:
    """Whether an error is of the class with this name, which both libraries have."""
    return any(kind.__name__ == name for kind in type(error).__mro__)


def compare_keys(theirs: object, ours: ClientBase, name: str, prefix: str = "") -> Check[Keys]:
    """Lets the Redis client write a probe key, and checks whether the engine can see that key.

    A read through the Redis client would prove nothing, as it may go to a replica that lags.

    Args:
        theirs: The Redis client.
        ours: The client of fencelock.
        name: The lock's name.
        prefix: What to put before the key that the Redis client is given.

    Raises:
        Exception: The error of either client, unless it is about an ACL or a full server.
    """
    # If an ACL refuses the key `name:…`, try `{name}:…`. Even an ACL for this one lock must allow
    # that form, as fencelock's helper keys have it.
    for beside in (name[:120], f"{{{name[:120]}}}"):
        # The value has the form of an owner token, as deleting any other takes two round trips.
        random = os.urandom(11).hex()
        search = Search(ours, f"{beside}:fl:probe:{random}", f"fl1-{random}".encode())
        try:
            return (yield from _probe(theirs, prefix + search.key, search))
        except Exception as error:
            if isinstance(error, DeniedError) and error.detail == "no_permission":
                return Keys.UNPROVEN
            # The acquire must still be tried, as only that removes the keys of ended leases.
            if has_class(error, "OutOfMemoryError"):
                return Keys.UNPROVEN
            if not has_class(error, "NoPermissionError"):
                raise
    return Keys.UNWRITABLE


def _probe(theirs: object, key: str, search: Search) -> Check[Keys]:
    # The engine's keys are UTF-8, whatever the Redis client's encoding is.
    given = key if key.isascii() else key.encode()
    write = Call(theirs, "set", (given, search.token), {"nx": True, "px": PROBE_EXPIRY_MS})
    if (yield write) is not True:
        return Keys.UNWRITABLE
    if (yield search) is not None:
        return Keys.SAME
    # The engine has not found the key, so repeat the `SET NX`. If that is refused, the key exists
    # where the engine can't see it. If not, the client is a stub, or the server lost the key.
    if (yield write) is not None:
        return Keys.UNPROVEN
    with suppress(Exception):
        yield Call(theirs, "delete", (given,))
    return Keys.DIFFERENT


def compare_databases(theirs: Any) -> Check[bool | None]:  # noqa: ANN401
    """Returns whether the Redis client is in the database of its settings; None if it can't tell.

    Raises:
        Exception: The Redis client's error, unless the server has refused the question.
    """
    settings = getattr(getattr(theirs, "connection_pool", None), "connection_kwargs", None)
    if not isinstance(settings, dict):
        return None
    try:
        info = yield Call(theirs, "client_info")
    except Exception as error:
        if not has_class(error, "ResponseError"):
            raise
        return None
    database = info.get("db") if isinstance(info, dict) else None
    return database == int(settings.get("db") or 0) if isinstance(database, int) else None


def open_connections(client: object) -> list[Any]:
    """Returns the connections of a pool or its client that are connected, idle or in use."""
    pool = getattr(client, "connection_pool", client)
    lists = ("_available_connections", "_in_use_connections", "_connections")
    # The pool of a mock has no real lists.
    groups = (getattr(pool, name, None) for name in lists)
    known = {one for group in groups if isinstance(group, (list, set)) for one in tuple(group)}
    return [one for one in known if getattr(one, "_sock", None) or getattr(one, "_writer", None)]


def run_check[T](check: Check[T]) -> T:
    """Performs the steps of a check on this thread, and returns its result."""
    try:
        step = next(check)
        while True:
            try:
                result = step.send() if isinstance(step, Call) else _search(step)
            except Exception as error:
                step = check.throw(error)
            else:
                step = check.send(result)
    except StopIteration as end:
        outcome: T = end.value
        return outcome


def _search(step: Search) -> object:
    native, hub = step.client._native, _greenlets.current_hub()
    if hub is None:
        return native.token_action(*step.arguments)
    return hub.run(native.begin_token_action, *step.arguments)


async def run_check_async[T](check: Check[T], run_operation: Callable[..., Awaitable[Any]]) -> T:
    """Like `run_check`, in an event loop. `run_operation` awaits an operation of the engine."""
    try:
        step = next(check)
        while True:
            try:
                if isinstance(step, Call):
                    result = await _send_async(step)
                else:
                    begin = step.client._native.begin_token_action
                    result = await run_operation(begin, *step.arguments)
            except Exception as error:
                step = check.throw(error)
            else:
                step = check.send(result)
    except StopIteration as end:
        outcome: T = end.value
        return outcome


async def _send_async(call: Call) -> object:
    """Awaits a call, and closes the connection if the client has opened its first one for it.

    A program may use its client only for locks, and never close it. The connection would then
    outlive its event loop.
    """
    was_unused = not open_connections(call.client)
    reply = call.send()
    if inspect.isawaitable(reply):
        reply = await reply
    if was_unused and len(opened := open_connections(call.client)) == 1:
        if opened[0] in getattr(call.client.connection_pool, "_available_connections", ()):
            # Without `nowait`, another task could take the connection while it closes.
            await opened[0].disconnect(nowait=True)
    return reply
