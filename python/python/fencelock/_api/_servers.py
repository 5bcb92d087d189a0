"""Resolves a URL or a Redis client to a server, and keeps one shared client for each server."""

from __future__ import annotations

from typing import Any, TypeVar
from weakref import WeakKeyDictionary

from fencelock import _native
from fencelock._api._base import ClientBase
from fencelock._arguments._options import TlsParts, check_url
from fencelock._redis._clients import Server, library_of, read_login, read_server, settings_source
from fencelock._redis._parameters import warn_of_parameters

ClientT = TypeVar("ClientT", bound=ClientBase)

_server_cache: WeakKeyDictionary[object, tuple[object, Server]] = WeakKeyDictionary()
"""Caches the login and server of each pool or cluster, as parsing a pool's settings is slow."""

_clients: dict[tuple[type, Server], Any] = {}
"""The shared clients, by class and server (including login). They reconnect after a fork."""

_provider_clients: WeakKeyDictionary[Server, dict[type, Any]] = WeakKeyDictionary()
"""The shared clients that use a provider. They end with its pool, as each pool may have its own."""


def resolve(given: object, tls: TlsParts, *, has_prefix: bool = False) -> Server:
    """Returns the server of a URL, of a Redis client, or of the environment for None.

    `has_prefix` says whether the program has given the prefix as an option.
    """
    if library_of(given):
        warn_of_parameters(given, has_prefix=has_prefix)
        return read_server(given, tls)
    return Server(_native.resolve_url(None if given is None else check_url(given)), tls)


def login_of(client: object) -> object:
    """Returns the login and the provider in a Redis client's pool, which a program may change."""
    settings = getattr(getattr(client, "connection_pool", client), "connection_kwargs", {})
    return read_login(settings), id(settings.get("credential_provider"))


def server_of(client: object) -> Server:
    """Returns the server of a Redis client. A pool is read again only if its login has changed."""
    source, login = settings_source(client), login_of(client)
    cached = _server_cache.get(source)
    if cached is None or cached[0] != login:
        server = read_server(client)
        warn_of_parameters(client)
        if server.provider is not None and server.provider.is_plain:
            # The URL has this login, so pools with equal providers can share one client.
            server = Server(server.url, server.tls)
        cached = _server_cache[source] = login, server
    return cached[1]


def shared_client(
    client_class: type[ClientT], server: Server, *, is_password_optional: bool = False
) -> ClientT:
    """Returns the process-wide lazy client for a server. The first call creates it.

    With `is_password_optional`, it accepts a Redis without a password, as redis-py does by RESP3.
    """
    clients: dict[Any, ClientT] = _clients
    key: object = client_class, server
    if server.provider is not None:
        clients, key = _provider_clients.setdefault(server, {}), client_class
    client = clients.get(key)
    if client is None:
        url = server.url
        if is_password_optional:
            url += ("&" if "?" in url else "?") + "_optional_password"
        created = client_class._open(url, tls=server.tls, lazy=True, provider=server.provider)
        client = clients.setdefault(key, created)
    return client
