"""Refuses a Redis client given to `connect` if it writes to another database or key prefix."""

from __future__ import annotations

import threading
from contextlib import suppress
from importlib import import_module
from typing import TYPE_CHECKING, Any
from weakref import WeakSet
lazy import asyncio

from fencelock._redis._clients import library_of, source_of
from fencelock._redis._probes import (
    Check,
    Keys,
    can_call,
    compare_databases,
    compare_keys,
    open_connections,
    run_check,
    run_check_async,
)
from fencelock._redis._sending import kind_of
from fencelock._scopes._tracking import trio_task
from fencelock.errors import InvalidArgumentError, UnavailableError

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from fencelock._api._base import ClientBase

_checked_pools: WeakSet[object] = WeakSet()
"""The pools that have passed `check_pool_once`."""


def check_keys(given: object, ours: ClientBase) -> Check[None]:
    """Checks that the Redis client `given` sees the same keys as `ours`. A URL always passes.

    Raises:
        InvalidArgumentError: The keys differ.
        UnavailableError: The Redis client has open connections, and none has answered.
    """
    given = _as_client(given)
    if not library_of(given) or not can_call(given, is_async=ours._is_async):
        return check_open_client(given)
    prefix, keys = ours._store[1], Keys.UNPROVEN
    # A failed probe must not fail `connect`: the server may be out of memory, or the Redis client
    # may lack the login that the options of `connect` give.
    with suppress(Exception):
        keys = yield from compare_keys(given, ours, "connect", prefix)
        if keys is Keys.DIFFERENT and prefix:
            # The Redis client may add the prefix itself.
            keys = yield from compare_keys(given, ours, "connect")
    if keys is Keys.DIFFERENT:
        raise InvalidArgumentError(
            f"the Redis client does not write its keys to {ours.server}, which its settings name; "
            "instead of select(3), write Redis(db=3) or end its URL in /3, and give a prefix that "
            "the client adds as fencelock.connect(client, prefix=…)"
        )
    if keys is not Keys.SAME:
        yield from _check_database(given)


def check_open_client(given: object) -> None:
    """Checks the database of a blocking Redis client, and opens no connection for that.

    Raises:
        FencelockError: The same errors as `check_keys`.
    """
    given = _as_client(given)
    if library_of(given) and can_call(given, is_async=False):
        run_check(_check_database(given))


def check_lazily(given: object, ours: ClientBase) -> None:
    """For a lazy `connect`: checks that the Redis client uses the database of its settings.

    The check runs now if that client is connected, and again at the first acquire.

    Raises:
        FencelockError: The same errors as `check_keys`.
    """
    check_open_client(given)
    if library_of(given):
        ours._unchecked = LazyCheck(given)


class LazyCheck:
    """Checks the database of a lazy `connect`'s Redis client, at the first acquire.

    `SELECT` affects only one of the pool's connections, and a second check might use another one,
    and pass. So concurrent acquires share one check, and a refusal is final.
    """

    def __init__(self, given: object) -> None:
        self._given = given
        self._refusal: str | None = None
        # A signal handler may acquire a lock while its thread runs the check.
        self._threads = threading.RLock()
        self._tasks: dict[asyncio.AbstractEventLoop, asyncio.Lock] = {}

    def run(self, ours: ClientBase) -> None:
        """Runs the check on this thread, unless it has passed or failed before.

        Raises:
            FencelockError: The same errors as `check_keys`.
        """
        with self._threads:
            run_check(self._check(ours))

    async def run_async(
        self, ours: ClientBase, run_operation: Callable[..., Awaitable[Any]]
    ) -> None:
        """Like `run`, in an event loop. `run_operation` awaits an operation of the engine."""
        if not can_call(_as_client(self._given), is_async=True) or trio_task() is not None:
            # Only an asynchronous Redis client can be awaited, and only in asyncio.
            return self.run(ours)
        async with self._tasks.setdefault(asyncio.get_running_loop(), asyncio.Lock()):
            await run_check_async(self._check(ours), run_operation)

    def _check(self, ours: ClientBase) -> Check[None]:
        if self._refusal is not None:
            raise InvalidArgumentError(self._refusal)
        if ours._unchecked is None:
            return
        given = _as_client(self._given)
        try:
            if can_call(given, is_async=ours._is_async):
                yield from _check_database(given)
            else:
                check_open_client(given)
        except InvalidArgumentError as error:
            self._refusal = str(error)
            raise
        ours._unchecked = None


def check_pool_once(given: object) -> None:
    """Like `check_open_client`, but once per pool, as a program may make a lock per request."""
    if library_of(given) and (pool := source_of(given)) not in _checked_pools:
        check_open_client(given)
        if open_connections(pool):
            _checked_pools.add(pool)


def _as_client(given: object) -> object:
    """Returns a client for a pool that has open connections, and any other value as it is."""
    library = library_of(given)
    if library is None or hasattr(given, "connection_pool") or not open_connections(given):
        return given
    pool_class: type = given.__class__
    module = import_module(f"{library}.asyncio" if kind_of(pool_class).is_async else library)
    return getattr(module, library.capitalize())(connection_pool=given)


def _check_database(given: object) -> Check[None]:
    # `SELECT` lasts only as long as its connection, so without one there is nothing to check.
    if not open_connections(given):
        return
    try:
        is_same = yield from compare_databases(given)
    except Exception as error:
        if not open_connections(given):
            return
        raise UnavailableError(
            f"the Redis client has not said which database it uses ({type(error).__name__}); "
            "pass it while it has a free connection, or pass its URL instead"
        ) from error
    if is_same is False:
        raise InvalidArgumentError(
            "the Redis client has selected another database than its settings name; instead of "
            "select(3), write Redis(db=3) or end its URL in /3"
        )
