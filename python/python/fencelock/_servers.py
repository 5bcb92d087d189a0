"""Finds the server that a caller means, and the client that a process shares for it."""

from __future__ import annotations

from typing import Any, TypeVar
from weakref import WeakKeyDictionary

from fencelock import _native, _redis_clients
from fencelock._options import TlsParts, url_text
from fencelock._redis_clients import Server
from fencelock._shared import ClientBase

ClientT = TypeVar("ClientT", bound=ClientBase)

_read: WeakKeyDictionary[object, Server] = WeakKeyDictionary()
"""The servers of pools and clusters. To read one takes as long as to acquire a lock."""

_clients: dict[tuple[type, Server], Any] = {}
"""One client of each class for each server and login. It connects again after a fork."""


def resolve(given: object, tls: TlsParts) -> Server:
    """Returns the server of a URL, of a Redis client, or of the environment for None."""
    if _redis_clients.library_of(given):
        return _redis_clients.read(given, tls)
    return Server(_native.resolve_url(None if given is None else url_text(given)), tls)


def of_client(client: object) -> Server:
    """Returns the server of a Redis client. Each pool is read once."""
    source = _redis_clients.source_of(client)
    server = _read.get(source)
    if server is None:
        server = _read[source] = _redis_clients.read(client)
    return server


def shared(kind: type[ClientT], server: Server) -> ClientT:
    """Returns the process's lazy client for a server. The first call makes it."""
    client: ClientT | None = _clients.get((kind, server))
    if client is None:
        made = kind._open(server.url, tls=server.tls, lazy=True)
        client = _clients.setdefault((kind, server), made)
    return client
