"""Refuses a Redis client in place of a URL, if it has other keys than its settings say."""

from __future__ import annotations

from contextlib import suppress
from importlib import import_module
from typing import TYPE_CHECKING
from weakref import WeakSet

from fencelock._redis._clients import library_of, source_of
from fencelock._redis._probes import (
    Check,
    Keys,
    can_call,
    compare_databases,
    compare_keys,
    open_connections,
    run_check,
)
from fencelock._redis._sending import kind_of
from fencelock.errors import InvalidArgumentError, UnavailableError

if TYPE_CHECKING:
    from fencelock._api._base import ClientBase

_checked_pools: WeakSet[object] = WeakSet()
"""The pools that have passed `check_pool_once`."""


def check_keys(given: object, ours: ClientBase) -> Check[None]:
    """Checks what `connect` was given against the client that it has connected.

    Raises:
        InvalidArgumentError: The keys differ.
        UnavailableError: The Redis client has open connections, and none has answered.
    """
    given = _as_client(given)
    if not library_of(given) or not can_call(given, is_async=ours._is_async):
        return check_open_client(given)
    prefix, keys = ours._store[1], Keys.UNPROVEN
    # `connect` also serves a full server, and a client whose login the options replace.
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
    """Checks what a lazy `connect` was given as far as it can now, and again at the first acquire.

    Raises:
        FencelockError: The same errors as `check_keys`.
    """
    check_open_client(given)
    if library_of(given):
        ours._unchecked = given


def check_before_first_acquire(ours: ClientBase) -> Check[None]:
    """Checks the database of a lazy `connect`'s Redis client. After an error, it stays unchecked.

    Raises:
        FencelockError: The same errors as `check_keys`.
    """
    given = _as_client(ours._unchecked)
    if library_of(given) and can_call(given, is_async=ours._is_async):
        yield from _check_database(given)
    else:
        check_open_client(given)
    ours._unchecked = None


def check_pool_once(given: object) -> None:
    """Like `check_open_client`, for objects that a program may create for each request."""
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
    # A selected database ends with its connection.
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
