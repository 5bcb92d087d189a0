from __future__ import annotations
from typing import Any, TypeVar
from weakref import WeakKeyDictionary
from fencelock import _native
from fencelock._api._base import ClientBase
from fencelock._arguments._options import TlsParts, check_url
from fencelock._redis._clients import Server, library_of, read_login, read_server, settings_source
from fencelock._redis._parameters import warn_of_parameters
ClientT = TypeVar('ClientT', bound=ClientBase)
_server_cache: WeakKeyDictionary[object, tuple[object, Server]] = WeakKeyDictionary()
_clients: dict[tuple[type, Server], Any] = {}
_provider_clients: WeakKeyDictionary[Server, dict[type, Any]] = WeakKeyDictionary()

def resolve(given: object, tls: TlsParts, *, has_prefix: bool=False) -> Server:
    ...

def login_of(client: object) -> object:
    ...

def server_of(client: object) -> Server:
    ...

def shared_client(client_class: type[ClientT], server: Server, *, is_password_optional: bool=False) -> ClientT:
    ...
