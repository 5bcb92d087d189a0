"""Resolves a URL or a Redis client to a server, and keeps one shared client for each server."""

from __future__ import annotations

from typing import Any, TypeVar
from weakref import WeakKeyDictionary

from fencelock import _native, _redis_clients
from fencelock._base import ClientBase
from fencelock._options import TlsParts, check_url
from fencelock._redis_clients import Server

ClientT = TypeVar("ClientT", bound=ClientBase)

_server_cache: WeakKeyDictionary[object, tuple[object, Server]] = WeakKeyDictionary()
"""Caches the login and server of each pool or cluster, as parsing a pool's settings is slow."""

_clients: dict[tuple[type, Server], Any] = {}
"""The shared clients, by class and server (including login). They reconnect after a fork."""


def resolve(given: object, tls: TlsParts) -> Server:
    """Returns the server of a URL, of a Redis client, or of the environment for None."""
    if _redis_clients.library_of(given):
        return _redis_clients.read_server(given, tls)
    return Server(_native.resolve_url(None if given is None else check_url(given)), tls)


def login_of(client: object) -> object:
    """Returns the user and password in a Redis client's pool, which a program may change."""
    settings = getattr(getattr(client, "connection_pool", client), "connection_kwargs", {})
    return settings.get("username"), settings.get("password")


def server_of(client: object) -> Server:
    """Returns the server of a Redis client. A pool is read again only if its login has changed."""
    source, login = _redis_clients.settings_source(client), login_of(client)
    cached = _server_cache.get(source)
    if cached is None or cached[0] != login:
        cached = _server_cache[source] = login, _redis_clients.read_server(client)
    return cached[1]


def shared_client(client_class: type[ClientT], server: Server) -> ClientT:
    """Returns the process-wide lazy client for a server. The first call creates it."""
    client: ClientT | None = _clients.get((client_class, server))
    if client is None:
        created = client_class._open(server.url, tls=server.tls, lazy=True)
        client = _clients.setdefault((client_class, server), created)
    return client
