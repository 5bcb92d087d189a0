"""Resolves a URL or a Redis client to a server, and keeps one shared client for each server."""

from collections import deque
from typing import Any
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

_server_cache: WeakKeyDictionary[object, tuple[object, Server]] = WeakKeyDictionary()
"""The `summarize_settings` and the server of each pool or cluster, as `read_server` is slow."""

_clients: WeakValueDictionary[tuple[type, Server], Any] = WeakValueDictionary()
"""The shared clients, by class and server (including login). They reconnect after a fork."""

_provider_clients: WeakKeyDictionary[Server, WeakValueDictionary[type, Any]] = WeakKeyDictionary()
"""The shared clients that log in through a `credential_provider`, by server and class."""

_permanent_clients: set[object] = set()
"""Keeps the shared clients that last as long as the process."""

_recent_clients: deque[object] = deque(maxlen=4)
"""Keeps the newest shared clients open, for programs that make a Redis client for each request."""

_recurring_clients: deque[object] = deque(maxlen=64)
"""Keeps shared clients open that had to be created a second time, as when many pools alternate."""

_opened_servers: deque[int] = deque(maxlen=256)
"""The hashes of (client class, server) of recently created clients that use no provider."""

_opened_with_provider: WeakKeyDictionary[Server, set[type]] = WeakKeyDictionary()
"""The classes of the clients that were created for each server with a provider.

These can't be in `_opened_servers`, as a new provider may get the hash of a collected one.
"""


def resolve(given: object, tls: TlsParts, *, has_prefix: bool = False) -> Server:
    """Returns the server of a URL, of a Redis client, or of the environment for None.

    `has_prefix` says whether the program has given the prefix as an option.
    """
    if library_of(given):
        refuse_parameters(given, has_prefix=has_prefix)
        return read_server(given, tls)
    return Server(_native.resolve_url(None if given is None else check_url(given)), tls)


def server_of(client: object) -> Server:
    """Returns the server of a Redis client, cached until its address, database or login changes."""
    source = settings_source(client)
    summary, cached = summarize_settings(source), _server_cache.get(source)
    if cached is None or cached[0] != summary:
        refuse_parameters(client)
        server = _without_plain_provider(read_server(client))
        cached = _server_cache[source] = summary, server
    return cached[1]


def _without_plain_provider(server: Server) -> Server:
    """Drops a credential provider that only repeats the URL's fixed login.

    Pools with equal settings then have equal `Server`s, and share one client.
    """
    is_plain = server.provider is not None and server.provider.is_plain
    return Server(server.url, server.tls) if is_plain else server


def shared_client[ClientT: ClientBase](
    client_class: type[ClientT], server: Server, *, is_permanent: bool = True
) -> ClientT:
    """Returns the process-wide lazy client for a server. The first call creates it.

    Unless `is_permanent` is set, the client closes once nothing uses it and newer clients have
    displaced it. A client with a provider is never permanent, as each pool may have a provider of
    its own.
    """
    clients: Any = _clients
    key: object = client_class, server
    if server.provider is not None:
        clients, key = _provider_clients.setdefault(server, WeakValueDictionary()), client_class
        is_permanent = False
    client: ClientT | None = clients.get(key)
    if client is None:
        created = client_class._open(
            server.url, tls=server.tls, lazy=True, provider=server.provider
        )
        client = clients.setdefault(key, created)
        if not is_permanent:
            is_recurring = _note_opening(client_class, server)
            # With a credential provider, keep the client only while the pool lives. The pool keeps
            # the `Server` alive, which is the weak key here.
            keeper = client if server.provider is None else WeakKeyDictionary({server: client})
            (_recurring_clients if is_recurring else _recent_clients).append(keeper)
    if is_permanent:
        _permanent_clients.add(client)
    return client


def _note_opening(client_class: type, server: Server) -> bool:
    """Notes a new shared client, and returns whether its server has had one before."""
    if server.provider is not None:
        classes = _opened_with_provider.setdefault(server, set())
        was_opened = client_class in classes
        classes.add(client_class)
    else:
        digest = hash((client_class, server))
        was_opened = digest in tuple(_opened_servers)
        _opened_servers.append(digest)
    return was_opened
