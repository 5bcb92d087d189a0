"""Resolves a URL or a Redis client to a server, and keeps one shared client for each server."""

from __future__ import annotations

from collections import deque
from typing import Any, TypeVar
from weakref import WeakKeyDictionary, WeakValueDictionary

from fencelock import _native
from fencelock._api._base import ClientBase
from fencelock._arguments._options import TlsParts, check_url
from fencelock._redis._clients import (
    Server,
    library_of,
    read_server,
    settings_source,
    summarize_settings,
)
from fencelock._redis._parameters import refuse_parameters

ClientT = TypeVar("ClientT", bound=ClientBase)

_server_cache: WeakKeyDictionary[object, tuple[object, Server]] = WeakKeyDictionary()
"""Caches the summary and server of each pool or cluster, as parsing a pool's settings is slow."""

_clients: WeakValueDictionary[tuple[type, Server], Any] = WeakValueDictionary()
"""The shared clients, by class and server (including login). They reconnect after a fork."""

_permanent_clients: set[object] = set()
"""Keeps the shared clients that last as long as the process."""

_recent_clients: deque[object] = deque(maxlen=4)
"""Keeps the last clients of drop-ins, for programs that make a Redis client for each request."""

_provider_clients: WeakKeyDictionary[Server, dict[type, Any]] = WeakKeyDictionary()
"""The shared clients that use a provider. They end with its pool, as each pool may have its own."""


def resolve(given: object, tls: TlsParts, *, has_prefix: bool = False) -> Server:
    """Returns the server of a URL, of a Redis client, or of the environment for None.

    `has_prefix` says whether the program has given the prefix as an option.
    """
    if library_of(given):
        refuse_parameters(given, has_prefix=has_prefix)
        return read_server(given, tls)
    return Server(_native.resolve_url(None if given is None else check_url(given)), tls)


def server_of(client: object) -> Server:
    """Returns the server of a Redis client. A pool is read again only if its summary changes."""
    source = settings_source(client)
    summary, cached = summarize_settings(source), _server_cache.get(source)
    if cached is None or cached[0] != summary:
        refuse_parameters(client)
        server = _without_plain_provider(read_server(client))
        cached = _server_cache[source] = summary, server
    return cached[1]


def _without_plain_provider(server: Server) -> Server:
    """Drops a provider whose login the URL has, so that pools with equal ones share a client."""
    is_plain = server.provider is not None and server.provider.is_plain
    return Server(server.url, server.tls) if is_plain else server


def shared_client(
    client_class: type[ClientT], server: Server, *, is_permanent: bool = True
) -> ClientT:
    """Returns the process-wide lazy client for a server. The first call creates it.

    Unless it `is_permanent`, the client closes once it is unused, and not among the last few.
    """
    clients: Any = _clients
    key: object = client_class, server
    if server.provider is not None:
        clients, key = _provider_clients.setdefault(server, {}), client_class
    client: ClientT | None = clients.get(key)
    if client is None:
        created = client_class._open(
            server.url, tls=server.tls, lazy=True, provider=server.provider
        )
        client = clients.setdefault(key, created)
    if server.provider is None:
        if is_permanent:
            _permanent_clients.add(client)
        elif client not in tuple(_recent_clients):
            _recent_clients.append(client)
    return client
