from __future__ import annotations
import copy
import functools
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol, TypeAlias
from urllib.parse import quote
from fencelock._arguments._options import TlsParts
from fencelock._pickles import keep_setstate
from fencelock.errors import InvalidArgumentError

class _ClientProtocol(Protocol):

    @property
    def execute_command(self) -> object:
        ...

class _PoolProtocol(Protocol):

    @property
    def connection_kwargs(self) -> object:
        ...
RedisClient: TypeAlias = _ClientProtocol | _PoolProtocol
Settings: TypeAlias = Mapping[str, Any]
NO_TLS: Final[TlsParts] = (None,) * 6
_LIBRARIES: Final = ('redis', 'valkey')
_USE_URL_ADVICE: Final = "connect by the server's URL instead"
_REDIRECTING_METHODS: Final = ('execute_command', 'make_connection', 'get_master_address')
_UNSUPPORTED_SETTINGS: Final = {'redis_connect_func': 'a function that prepares its connections', 'valkey_connect_func': 'a function that prepares its connections', 'ssl_context': 'a ready TLS context', 'ssl_validate_ocsp': 'a check by OCSP, which fencelock lacks', 'ssl_validate_ocsp_stapled': 'a check by OCSP, which fencelock lacks', 'ssl_include_verify_flags': 'flags for the check of certificates, which fencelock lacks'}

class Provider:
    __slots__ = ('_is_awaited', '_provider')

    def __init__(self, provider: object, is_awaited: bool=False) -> None:
        """`is_awaited` says whether the provider's own client calls `get_credentials_async`."""
        self._provider, self._is_awaited = (provider, is_awaited)

    @property
    def is_plain(self) -> bool:
        ...

    def function(self, *, has_loop: bool) -> Callable[[], Any]:
        ...

    async def _await_in_own_loop(self) -> object:
        ...

    def _own_method(self, name: str) -> Callable[[], Any] | None:
        ...

    def __eq__(self, other: object) -> bool:
        ...

    def __hash__(self) -> int:
        ...

    def __reduce__(self) -> tuple[object, ...]:
        ...

@keep_setstate
@dataclass(frozen=True, slots=True, weakref_slot=True, repr=False)
class Server:
    url: str
    tls: TlsParts = NO_TLS
    provider: Provider | None = None

    def __setstate__(self, state: list[Any]) -> None:
        ...
    _setstate = __setstate__
Provider.__module__ = Server.__module__ = 'fencelock._redis_clients'

@dataclass(frozen=True, slots=True)
class _Ancestry:
    library: str | None
    own_classes: tuple[type, ...]
    is_fake: bool
    is_mock: bool

@functools.lru_cache(maxsize=64)
def _ancestry_of(kind: type) -> _Ancestry:
    ...

def library_of(value: object) -> str | None:
    ...

def _forwarded_to(client: object, method: str) -> object:
    ...

def unwrap_mock(client: object) -> Any:
    ...

def source_of(client: object) -> object:
    ...

def library_behind(client: object) -> str | None:
    ...

def is_fake(client: object) -> bool:
    ...

def is_mock(value: object) -> bool:
    ...

def _package_of(kind: object) -> str:
    ...

def _unsupported_error(what: str, advice: str=_USE_URL_ADVICE) -> InvalidArgumentError:
    ...

def read_server(client: Any, given: TlsParts=NO_TLS) -> Server:
    ...

def settings_source(client: object) -> Any:
    ...

def find_replaced_method(value: object, *names: str) -> str | None:
    ...

def find_replaced_command(client: object, command: str, *inner: str) -> str | None:
    ...

def _find_override(subclass: type, names: Iterable[str]) -> str | None:
    ...

def _reject_redirecting_subclass(value: object) -> None:
    ...

def _settings_of(pool: Any) -> Settings:
    ...

def _check_settings(settings: Settings) -> Settings:
    ...

def _uses_connection_class(settings: Settings, name: str) -> bool:
    ...

def _has_tls(settings: Settings) -> bool:
    ...

def _tcp_server(kind: str, rest: str, settings: Settings, given: TlsParts) -> Server:
    ...

def _cluster_server(cluster: Any, given: TlsParts) -> Server:
    ...

def _sentinel_server(pool: Any, settings: Settings, given: TlsParts) -> Server:
    ...

def _join_hosts(addresses: Iterable[str]) -> str:
    ...

def _address_from(settings: Settings) -> str:
    ...

def _format_address(host: object, port: object) -> str:
    ...

def _read_database(settings: Settings) -> str:
    ...

def _is_plain_provider(provider: object) -> bool:
    ...

def _read_provider(settings: Settings) -> Provider | None:
    ...

def read_login(settings: Settings) -> tuple[object, object]:
    ...

def _read_credentials(settings: Settings) -> tuple[str, str]:
    ...

def _format_login(settings: Settings) -> str:
    ...

def _merge_tls(settings: Settings, given: TlsParts) -> TlsParts:
    ...

def _read_ca(settings: Settings) -> str | bytes | None:
    ...

def _optional_path(path: str | bytes | os.PathLike[str] | None) -> str | None:
    ...
