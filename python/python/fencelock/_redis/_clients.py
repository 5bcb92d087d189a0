"""Reads the server and the login from a client of redis-py or valkey-py, without importing them.

A wrong address or database would allow two holders, so any setting that can't be read is rejected.
"""

import copy
import functools
import os
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol
from urllib.parse import quote

from fencelock._arguments._options import TlsParts
from fencelock._arguments._signatures import read_signature
from fencelock.errors import InvalidArgumentError


class _ClientProtocol(Protocol):
    @property
    def execute_command(self) -> object: ...


class _PoolProtocol(Protocol):
    @property
    def connection_kwargs(self) -> object: ...


type RedisClient = _ClientProtocol | _PoolProtocol
"""A client, a connection pool or a cluster of redis-py or valkey-py, also for asyncio."""

type Settings = Mapping[str, Any]

NO_TLS: Final[TlsParts] = (None,) * 6

_LIBRARIES: Final = ("redis", "valkey")
_USE_URL_ADVICE: Final = "connect by the server's URL instead"

_REDIRECTING_METHODS: Final = ("execute_command", "make_connection", "get_master_address")
"""Methods that a subclass may override to change the keys or the server."""

_CHANGING_SETTINGS: Final = ("host", "port", "path", "db", "username", "password")
"""The settings that programs change in a pool that is in use."""

_UNSUPPORTED_SETTINGS: Final = {
    "redis_connect_func": "a function that prepares its connections",
    "valkey_connect_func": "a function that prepares its connections",
    "ssl_context": "a ready TLS context",
    "ssl_validate_ocsp": "a check by OCSP, which fencelock lacks",
    "ssl_validate_ocsp_stapled": "a check by OCSP, which fencelock lacks",
    "ssl_include_verify_flags": "flags for the check of certificates, which fencelock lacks",
}
"""Connection settings that fencelock can't reproduce, each with its description for the error."""


class Provider:
    """The `credential_provider` of a Redis client. Two are equal only if they wrap one object."""

    __slots__ = ("_is_awaited", "_provider")

    def __init__(self, provider: object, is_awaited: bool = False) -> None:
        """`is_awaited` says whether the provider's own client calls `get_credentials_async`."""
        self._provider, self._is_awaited = provider, is_awaited

    @property
    def is_plain(self) -> bool:
        """Whether it is the library's own class, which only stores a user and a password."""
        return _is_plain_provider(self._provider)

    def function(self, *, has_loop: bool) -> Callable[[], Any]:
        """Returns the method that the provider's own client calls.

        The first call of a streaming provider decides how it notifies that client of new tokens.

        Args:
            has_loop: Whether a coroutine will run in the program's event loop.
        """
        blocking, asynchronous = map(self._own_method, ("get_credentials", "get_credentials_async"))
        if self.is_plain or not self._is_awaited:
            method = blocking or asynchronous
        else:
            method = asynchronous or blocking
        if method is None:
            raise _unsupported_error(
                "a credential_provider without get_credentials", "give it that method"
            )
        return self._await_in_own_loop if method is asynchronous and not has_loop else method

    async def _await_in_own_loop(self) -> object:
        """Calls `get_credentials_async` in an event loop that ends after the call."""
        provider: Any = self._provider
        if hasattr(provider, "is_streaming") and not provider.is_streaming():
            # The stream would end with this loop. Leave its start to the provider's own client.
            return await copy.copy(provider).get_credentials_async()
        try:
            return await provider.get_credentials_async()
        except RuntimeError:
            # asyncio raises this for an object of another loop, such as an HTTP session.
            if (blocking := self._own_method("get_credentials")) is None:
                raise
        return blocking()

    def _own_method(self, name: str) -> Callable[[], Any] | None:
        """Returns a method, unless it is the placeholder of the library's base class."""
        method = getattr(self._provider, name, None)
        is_inherited = getattr(method, "__qualname__", "") == f"CredentialProvider.{name}"
        return None if is_inherited and _package_of(method) in _LIBRARIES else method

    def __eq__(self, other: object) -> bool:
        return (
            isinstance(other, Provider)
            and other._provider is self._provider
            and other._is_awaited == self._is_awaited
        )

    def __hash__(self) -> int:
        return id(self._provider)

    def __reduce__(self) -> tuple[object, ...]:
        return Provider, (self._provider, self._is_awaited)


@dataclass(frozen=True, slots=True, weakref_slot=True, repr=False)
class Server:
    """A server's URL, TLS options and provider. It has no `repr`, as all may contain secrets."""

    url: str
    tls: TlsParts = NO_TLS
    provider: Provider | None = None


@dataclass(frozen=True, slots=True)
class _Ancestry:
    """What the bases of a class say about its objects."""

    library: str | None
    """The library of the first base that belongs to redis-py or valkey-py."""
    own_classes: tuple[type, ...]
    """The classes that precede that base in the MRO."""
    is_fake: bool
    is_mock: bool


# A drop-in examines its client for each lock object. Methods are not cached, as tests patch them.
@functools.lru_cache(maxsize=64)
def _ancestry_of(kind: type) -> _Ancestry:
    bases = kind.__mro__
    packages = [_package_of(base) for base in bases]
    library = next((package for package in packages if package in _LIBRARIES), None)
    return _Ancestry(
        library=library,
        own_classes=bases if library is None else bases[: packages.index(library)],
        is_fake="fakeredis" in packages,
        is_mock=any(base.__name__ == "NonCallableMock" for base in bases),
    )


def library_of(value: object) -> str | None:
    """Returns "redis" or "valkey" for an object of that library, also behind a proxy."""
    kind: type = value.__class__
    return _ancestry_of(kind).library


def _forwarded_to(client: object, method: str) -> object:
    """Returns the library's client whose own method a wrapper hands out; None if it has none.

    A client of the library is returned itself.
    """
    # A proxy may fake `__class__`, but not `type`.
    kind: type = type(client)
    if _ancestry_of(kind).library is None:
        client = getattr(getattr(client, method, None), "__self__", None)
        kind = type(client)
    return client if _ancestry_of(kind).library else None


def unwrap_mock(client: object) -> Any:  # noqa: ANN401
    """Returns the object behind a `Mock(wraps=...)`, and any other value as it is."""
    wrapped = vars(client).get("_mock_wraps") if is_mock(client) else None
    return client if wrapped is None else unwrap_mock(wrapped)


def unwrapped_library(client: object) -> str | None:
    """Like `library_of`, but None for an object of a subclass, a proxy or a mock."""
    kind: type = type(client)
    ancestry = _ancestry_of(kind)
    return None if ancestry.own_classes else ancestry.library


def client_behind(client: object) -> object:
    """Returns the library's client behind a wrapper that forwards to it, or else the wrapper."""
    client = unwrap_mock(client)
    real = _forwarded_to(client, "set")
    return client if real is None else real


def source_of(client: object) -> object:
    """Returns the pool of a client, or the client if it has none. It may be behind a wrapper."""
    client = client_behind(client)
    return getattr(client, "connection_pool", client)


def library_behind(client: object) -> str | None:
    """Like `library_of`, but also for a wrapper with a class of its own, such as `FlaskRedis`."""
    source = source_of(client)
    return library_of(client) or library_of(getattr(source, "nodes_manager", source))


def is_fake(client: object) -> bool:
    """Whether a client uses fakeredis. This shows in its connection class, not in its own class."""
    pool = getattr(unwrap_mock(client), "connection_pool", None)
    kind = getattr(pool, "connection_class", None)
    return isinstance(kind, type) and _ancestry_of(kind).is_fake


def is_mock(value: object) -> bool:
    """Whether `value` is a mock. This uses `type`, since a mock with a `spec` fakes `__class__`."""
    kind: type = type(value)
    return _ancestry_of(kind).is_mock


def _package_of(kind: object) -> str:
    return str(getattr(kind, "__module__", "")).partition(".")[0]


def _unsupported_error(what: str, advice: str = _USE_URL_ADVICE) -> InvalidArgumentError:
    return InvalidArgumentError(f"the Redis client has {what}; {advice}")


def read_server(client: Any, given: TlsParts = NO_TLS) -> Server:  # noqa: ANN401
    """Returns the server of a client, a pool or a cluster.

    The TLS options in `given` override those of the client.

    Raises:
        InvalidArgumentError: A setting can't be read, or can't be used for locks.
    """
    source = settings_source(client)
    if hasattr(source, "nodes_manager"):
        return _cluster_server(source, given)
    if not hasattr(source, "connection_kwargs") or not hasattr(source, "connection_class"):
        raise InvalidArgumentError(
            f"a {client.__class__.__name__} does not name one primary; give a client, a pool, a "
            "cluster, or sentinel.master_for(name)"
        )
    _reject_redirecting_subclass(source)
    settings = _settings_of(source)
    if hasattr(source, "sentinel_manager"):
        return _sentinel_server(source, settings, given)
    login, number = _format_login(settings), _read_database(settings)
    if _uses_connection_class(settings, "UnixDomainSocketConnection"):
        path = quote(os.path.abspath(settings.get("path", "")))
        url = _allow_unused_password(f"redis+unix://{login}{path}?db={number}", settings)
        return Server(url, given, _read_provider(settings))
    return _tcp_server("", f"{login}{_address_from(settings)}/{number}", settings, given)


def summarize_settings(source: object) -> tuple[object, ...]:
    """Returns a value that changes with a pool's address, database or login. It is cheap."""
    settings = getattr(source, "connection_kwargs", {})
    provider = settings.get("credential_provider")
    login = None if provider is None else (read_login(settings), id(provider))
    return login, *map(settings.get, _CHANGING_SETTINGS)


def settings_source(client: object) -> Any:  # noqa: ANN401
    """Returns the object that has a client's settings: its pool, or the client itself.

    Raises:
        InvalidArgumentError: The client is a mock, or of a subclass that may change its keys.
    """
    source = getattr(client, "connection_pool", client)
    if is_mock(client) or is_mock(source):
        raise InvalidArgumentError(
            "the Redis client or its pool is a mock, which names no server; in tests, connect to "
            "memory:"
        )
    _reject_redirecting_subclass(client)
    return source


def find_replaced_method(value: object, *names: str) -> str | None:
    """Returns the first of these methods that a subclass, a proxy or the object has replaced."""
    for name in names:
        # Tracing libraries wrap methods with wrapt, and don't change keys, so those are allowed.
        patch = getattr(value, "__dict__", {}).get(name)
        if patch is not None and not hasattr(patch, "_self_wrapper"):
            return name
    return _find_override(type(value), names) or _find_override(value.__class__, names)


def find_replaced_command(client: object, command: str, *inner: str) -> str | None:
    """Like `find_replaced_method` for a command's method and those it calls, also behind a wrapper.

    A wrapper replaces the command unless it hands out a client's own method.
    """
    if unwrapped_library(client) and client.__dict__.keys().isdisjoint((command, *inner)):
        return None
    real = _forwarded_to(client, command)
    if real is None:
        return f"{type(client).__name__}.{command}"
    return find_replaced_method(real, command, *inner)


def _find_override(subclass: type, names: Iterable[str]) -> str | None:
    for kind in _ancestry_of(subclass).own_classes:
        for name in names:
            if name in vars(kind):
                return f"{kind.__name__}.{name}"
    return None


def _reject_redirecting_subclass(value: object) -> None:
    if method := _find_override(value.__class__, _REDIRECTING_METHODS):
        raise _unsupported_error(f"its own {method}, which may change keys or server")


def _settings_of(pool: Any) -> Settings:  # noqa: ANN401
    return _check_settings({**pool.connection_kwargs, "connection_class": pool.connection_class})


def _check_settings(settings: Settings) -> Settings:
    kind = settings.get("connection_class")
    if kind is not None and _package_of(kind) not in _LIBRARIES:
        name = getattr(kind, "__name__", type(kind).__name__)
        raise _unsupported_error(
            f"connections of its own class, {name}", f"{_USE_URL_ADVICE}, in tests by memory:"
        )
    for name, what in _UNSUPPORTED_SETTINGS.items():
        if settings.get(name):
            raise _unsupported_error(f"{what} ({name})")
    return settings


def _uses_connection_class(settings: Settings, name: str) -> bool:
    kinds = getattr(settings.get("connection_class"), "__mro__", ())
    return any(kind.__name__ == name for kind in kinds)


def _has_tls(settings: Settings) -> bool:
    return bool(settings.get("ssl")) or _uses_connection_class(settings, "SSLConnection")


def _tcp_server(kind: str, rest: str, settings: Settings, given: TlsParts) -> Server:
    rest = _allow_unused_password(rest, settings)
    if _has_tls(settings):
        # If the program has given `tls_server_name`, check that name, whatever the Redis client
        # does.
        if not _checks_hostname(settings) and given[3] is None:
            rest = _add_parameter(rest, "tls_check_hostname=false")
        tls = _merge_tls(settings, given)
        # The libraries add their CAs to the system's, whereas `tls_ca` replaces those.
        if given[0] is None and tls[0] is not None:
            rest = _add_parameter(rest, "_keep_system_cas")
        return Server(f"rediss{kind}://{rest}", tls, _read_provider(settings))
    return Server(f"redis{kind}://{rest}", given, _read_provider(settings))


def _add_parameter(url: str, parameter: str) -> str:
    return f"{url}{'&' if '?' in url else '?'}{parameter}"


def _allow_unused_password(url: str, settings: Settings) -> str:
    """Marks a URL's password as optional, so that a server that requires none is accepted.

    redis-py and valkey-py accept such a server with RESP3.
    """
    has_login = settings.get("credential_provider") is not None or any(read_login(settings))
    return (
        _add_parameter(url, "_optional_password")
        if has_login or "sentinel_password=" in url
        else url
    )


def _checks_hostname(settings: Settings) -> bool:
    """Whether the client checks the server's name. The default depends on the library's version."""
    if "ssl_check_hostname" in settings:
        return bool(settings["ssl_check_hostname"])
    for kind in getattr(settings.get("connection_class"), "__mro__", ()):
        if kind.__name__ == "SSLConnection":
            parameter = read_signature(kind.__init__).parameters.get("ssl_check_hostname")
            return parameter is None or bool(parameter.default)
    return True


def _cluster_server(cluster: Any, given: TlsParts) -> Server:  # noqa: ANN401
    manager = cluster.nodes_manager
    if getattr(manager, "address_remap", None):
        raise _unsupported_error(
            "an address_remap", f"{_USE_URL_ADVICE}, with the parameter announced"
        )
    # A cluster wraps the program's connect function in a method of its own. Ignore the wrapper,
    # and check the program's function instead. `cluster` may be a proxy, so compare the managers.
    settings = {
        name: value
        for name, value in manager.connection_kwargs.items()
        if getattr(getattr(value, "__self__", None), "nodes_manager", None) is not manager
    } | {"redis_connect_func": getattr(cluster, "user_on_connect_func", None)}
    # The manager's node list changes with the cluster. Prefer the initial list for a stable URL.
    nodes = getattr(cluster, "startup_nodes", None) or list(manager.startup_nodes.values())
    hosts = _join_hosts(_format_address(node.host, node.port) for node in nodes)
    rest = f"{_format_login(_check_settings(settings))}{hosts}/{_read_database(settings)}"
    return _tcp_server("+cluster", rest, settings, given)


def _sentinel_server(pool: Any, settings: Settings, given: TlsParts) -> Server:  # noqa: ANN401
    manager = pool.sentinel_manager
    if not pool.is_master:
        raise _unsupported_error("only replicas", "give sentinel.master_for(name)")
    if getattr(manager, "_force_master_ip", None):
        raise _unsupported_error(
            "a force_master_ip", f"{_USE_URL_ADVICE}, with the parameter announced"
        )
    sentinels = [_settings_of(one.connection_pool) for one in manager.sentinels]
    if not sentinels:
        raise _unsupported_error("no Sentinels", "give Sentinel([(host, port)])")
    if _has_tls(sentinels[0]) and not _has_tls(settings):
        raise _unsupported_error(
            "TLS for the Sentinels, but not for the primary", "use TLS for both"
        )
    if (provider := _read_provider(sentinels[0])) is not None and not provider.is_plain:
        raise _unsupported_error(
            "a credential_provider for the Sentinels", "give them a password in sentinel_kwargs"
        )
    user, password = _read_credentials(sentinels[0])
    query = f"master={quote(pool.service_name, safe='')}"
    if user or password:
        query += f"&sentinel_password={password}" + (f"&sentinel_username={user}" if user else "")
    if (min_others := getattr(manager, "min_other_sentinels", 0)) > 0:
        query += f"&min_other_sentinels={min_others}"
    hosts = _join_hosts(map(_address_from, sentinels))
    rest = f"{_format_login(settings)}{hosts}/{_read_database(settings)}?{query}"
    return _tcp_server("+sentinel", rest, settings, given)


def _join_hosts(addresses: Iterable[str]) -> str:
    """Joins at most 100 addresses, a URL's limit. Sorts them, as the libraries shuffle them."""
    return ",".join(sorted(set(addresses))[:100])


def _address_from(settings: Settings) -> str:
    return _format_address(settings.get("host", "localhost"), settings.get("port", 6379))


def _format_address(host: object, port: object) -> str:
    # The libraries pass a host of None to the system's resolver, which takes it for this machine.
    host = "localhost" if host is None else host
    # The host is not shown, as it may be a URL or a connection string with a password.
    if not isinstance(host, str) or not host or any(sign in host for sign in ",/?#@=; "):
        raise _unsupported_error(
            "a host that is no name or address", "give it host=NAME, or use from_url"
        )
    if not str(port).isdecimal():
        raise _unsupported_error("a port that is no number", "give it port=6379")
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _read_database(settings: Settings) -> str:
    database = str(settings.get("db") or 0)
    if not database.isdecimal():
        raise _unsupported_error("a database that is no number", "give it db=0")
    return database


def _is_plain_provider(provider: object) -> bool:
    return _package_of(type(provider)) in _LIBRARIES and hasattr(provider, "password")


def _read_provider(settings: Settings) -> Provider | None:
    provider: Any = settings.get("credential_provider")
    if provider is None or (_is_plain_provider(provider) and not provider.password):
        return None
    # valkey-py calls `get_credentials` also in asyncio.
    module = getattr(settings.get("connection_class"), "__module__", "")
    return Provider(provider, module.startswith("redis.asyncio"))


def read_login(settings: Settings) -> tuple[object, object]:
    """Returns the user and the password that the settings, or their plain provider, have now."""
    provider: Any = settings.get("credential_provider")
    if provider is not None and _is_plain_provider(provider):
        return provider.username, provider.password
    return settings.get("username"), settings.get("password")


def _read_credentials(settings: Settings) -> tuple[str, str]:
    """Returns the user and the password, percent-encoded; an empty string for a missing one."""
    encoding = settings.get("encoding") or "utf-8"
    user, password = (
        quote(part if isinstance(part, bytes) else str(part or "").encode(encoding), safe="")
        for part in read_login(settings)
    )
    return user, password


def _format_login(settings: Settings) -> str:
    user, password = _read_credentials(settings)
    return f"{user}:{password}@" if user or password else ""


def _merge_tls(settings: Settings, given: TlsParts) -> TlsParts:
    """Merges the client's TLS settings into `given`."""
    ca, cert, key, server_name, min_version, danger = given
    if ca is None and not danger:
        ca = _read_ca(settings)
    if cert is None and key is None:
        if settings.get("ssl_password"):
            raise _unsupported_error(
                "an encrypted key", "give tls_cert, and tls_key without encryption"
            )
        cert = _optional_path(settings.get("ssl_certfile"))
        # Without a key file, the key is in the certificate's file.
        key = _optional_path(settings.get("ssl_keyfile")) or cert
    # 772 is TLS 1.3 in `ssl.TLSVersion`, and -1 the newest version.
    if min_version is None and str(settings.get("ssl_min_version")) in ("772", "-1"):
        min_version = "1.3"
    return ca, cert, key, server_name, min_version, danger


def _read_ca(settings: Settings) -> str | bytes | None:
    if settings.get("ssl_cert_reqs", "required") in (None, "none", 0):
        raise _unsupported_error(
            "the check of the server's certificate turned off (ssl_cert_reqs)",
            "give the server's CA as tls_ca; to accept any certificate, set the option "
            "danger_accept_invalid_certs",
        )
    file, data = _optional_path(settings.get("ssl_ca_certs")), settings.get("ssl_ca_data")
    if settings.get("ssl_ca_path") or (data and not isinstance(data, str)):
        raise _unsupported_error("CAs in a folder or in DER", "give the server's CA as tls_ca")
    if not data:
        return file
    try:
        return (Path(file).read_bytes() + b"\n" if file else b"") + str(data).encode()
    except OSError as error:
        raise _unsupported_error(f"unreadable CAs ({error})", "correct ssl_ca_certs") from None


def _optional_path(path: str | bytes | os.PathLike[str] | None) -> str | None:
    return os.fsdecode(path) if path else None
