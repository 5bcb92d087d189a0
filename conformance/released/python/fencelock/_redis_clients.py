from __future__ import annotations
import os
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol, TypeAlias
from urllib.parse import quote
from fencelock._options import TlsParts
from fencelock.errors import InvalidArgumentError

class _Client(Protocol):

    @property
    def execute_command(self) -> object:
        ...

class _Pool(Protocol):

    @property
    def connection_kwargs(self) -> object:
        ...
RedisClient: TypeAlias = _Client | _Pool
Settings: TypeAlias = Mapping[str, Any]
NO_TLS: Final[TlsParts] = (None,) * 6
_LIBRARIES: Final = ('redis', 'valkey')
_GIVE_URL: Final = "connect by the server's URL instead"
_REDIRECTING: Final = ('execute_command', 'make_connection', 'get_master_address')
_UNREADABLE: Final = {'redis_connect_func': 'a function that prepares its connections', 'valkey_connect_func': 'a function that prepares its connections', 'ssl_context': 'a ready TLS context', 'ssl_validate_ocsp': 'a check by OCSP, which fencelock lacks', 'ssl_validate_ocsp_stapled': 'a check by OCSP, which fencelock lacks', 'ssl_include_verify_flags': 'flags for the check of certificates, which fencelock lacks'}

@dataclass(frozen=True, slots=True, repr=False)
class Server:
    url: str
    tls: TlsParts = NO_TLS

def library_of(thing: object) -> str | None:
    ...

def is_fake(client: object) -> bool:
    ...

def is_mock(thing: object) -> bool:
    ...

def _package(kind: object) -> str:
    ...

def _refusal(what: str, advice: str=_GIVE_URL) -> InvalidArgumentError:
    ...

def read(client: Any, given: TlsParts=NO_TLS) -> Server:
    ...

def source_of(client: object) -> Any:
    ...

def _refuse_subclass(thing: object) -> None:
    ...

def _settings_of(pool: Any) -> Settings:
    ...

def _checked(settings: Settings) -> Settings:
    ...

def _connects_by(settings: Settings, name: str) -> bool:
    ...

def _has_tls(settings: Settings) -> bool:
    ...

def _server(kind: str, rest: str, settings: Settings, given: TlsParts) -> Server:
    ...

def _cluster(cluster: Any, given: TlsParts) -> Server:
    ...

def _sentinel(pool: Any, settings: Settings, given: TlsParts) -> Server:
    ...

def _hosts(addresses: Iterable[str]) -> str:
    ...

def _address_in(settings: Settings) -> str:
    ...

def _address(host: object, port: object) -> str:
    ...

def _database(settings: Settings) -> str:
    ...

def _credentials(settings: Settings) -> tuple[str, str]:
    ...

def _login(settings: Settings) -> str:
    ...

def _tls(settings: Settings, given: TlsParts) -> TlsParts:
    ...

def _authorities(settings: Settings) -> str | bytes | None:
    ...

def _path(path: str | bytes | os.PathLike[str] | None) -> str | None:
    ...
