from __future__ import annotations
from typing import Any, TypeVar
from weakref import WeakKeyDictionary
from fencelock import _native, _redis_clients
from fencelock._options import TlsParts, url_text
from fencelock._redis_clients import Server
from fencelock._shared import ClientBase
ClientT = TypeVar('ClientT', bound=ClientBase)
_read: WeakKeyDictionary[object, Server] = WeakKeyDictionary()
_clients: dict[tuple[type, Server], Any] = {}

def resolve(given: object, tls: TlsParts) -> Server:
    ...

def of_client(client: object) -> Server:
    ...

def shared(kind: type[ClientT], server: Server) -> ClientT:
    ...
