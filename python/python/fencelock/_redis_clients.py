"""Reads the server and the login from a client of redis-py or valkey-py, without importing them.

A wrong address or database would mean two holders. So whatever can't be read is refused.
"""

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
    def execute_command(self) -> object: ...


class _Pool(Protocol):
    @property
    def connection_kwargs(self) -> object: ...


RedisClient: TypeAlias = _Client | _Pool
"""A client, a connection pool or a cluster of redis-py or valkey-py, also for asyncio."""

Settings: TypeAlias = Mapping[str, Any]

NO_TLS: Final[TlsParts] = (None,) * 6

_LIBRARIES: Final = ("redis", "valkey")
_GIVE_URL: Final = "connect by the server's URL instead"

_REDIRECTING: Final = ("execute_command", "make_connection", "get_master_address")
"""Methods by which a subclass may change keys or the server."""

_UNREADABLE: Final = {
    "redis_connect_func": "a function that prepares its connections",
    "valkey_connect_func": "a function that prepares its connections",
    "ssl_context": "a ready TLS context",
    "ssl_validate_ocsp": "a check by OCSP, which fencelock lacks",
    "ssl_validate_ocsp_stapled": "a check by OCSP, which fencelock lacks",
    "ssl_include_verify_flags": "flags for the check of certificates, which fencelock lacks",
}


@dataclass(frozen=True, slots=True, repr=False)
class Server:
    """Where a client connects. It has no `repr`, as URL and key are secrets."""

    url: str
    tls: TlsParts = NO_TLS


def library_of(thing: object) -> str | None:
    """Returns "redis" or "valkey" for an object of that library, also behind a proxy."""
    found = (_package(kind) for kind in thing.__class__.__mro__)
    return next((package for package in found if package in _LIBRARIES), None)


def is_fake(client: object) -> bool:
    """Whether a client keeps its data in fakeredis. Only its connections tell, not its class."""
    kind = getattr(getattr(client, "connection_pool", None), "connection_class", None)
    return isinstance(kind, type) and any(_package(base) == "fakeredis" for base in kind.__mro__)


def is_mock(thing: object) -> bool:
    """Whether this is a mock. With a `spec`, its `__class__` is that of the library."""
    return any(kind.__name__ == "NonCallableMock" for kind in type(thing).__mro__)


def _package(kind: object) -> str:
    return str(getattr(kind, "__module__", "")).partition(".")[0]


def _refusal(what: str, advice: str = _GIVE_URL) -> InvalidArgumentError:
    return InvalidArgumentError(f"the Redis client has {what}; {advice}")


def read(client: Any, given: TlsParts = NO_TLS) -> Server:  # noqa: ANN401
    """Returns the server of a client, a pool or a cluster. The given TLS options win.

    Raises:
        InvalidArgumentError: A setting can't be read, or can't be used for locks.
    """
    source = source_of(client)
    if hasattr(source, "nodes_manager"):
        return _cluster(source, given)
    if not hasattr(source, "connection_kwargs") or not hasattr(source, "connection_class"):
        raise InvalidArgumentError(
            f"a {client.__class__.__name__} does not name one primary; give a client, a pool, a "
            "cluster, or sentinel.master_for(name)"
        )
    _refuse_subclass(source)
    settings = _settings_of(source)
    if hasattr(source, "sentinel_manager"):
        return _sentinel(source, settings, given)
    login, database = _login(settings), _database(settings)
    if _connects_by(settings, "UnixDomainSocketConnection"):
        path = quote(os.path.abspath(settings.get("path", "")))
        return Server(f"redis+unix://{login}{path}?db={database}", given)
    return _server("", f"{login}{_address_in(settings)}/{database}", settings, given)


def source_of(client: object) -> Any:  # noqa: ANN401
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
    _refuse_subclass(client)
    return source


def own_method(thing: object, *names: str) -> str | None:
    """Returns the first of these methods that a subclass, a proxy or the object has replaced."""
    for name in names:
        # Tracing wraps single clients by the package wrapt, and changes no keys.
        patch = getattr(thing, "__dict__", {}).get(name)
        if patch is not None and not hasattr(patch, "_self_wrapper"):
            return name
    return _override(type(thing), names) or _override(thing.__class__, names)


def _override(subclass: type, names: Iterable[str]) -> str | None:
    for kind in subclass.__mro__:
        if _package(kind) in _LIBRARIES:
            break
        for name in names:
            if name in vars(kind):
                return f"{kind.__name__}.{name}"
    return None


def _refuse_subclass(thing: object) -> None:
    if method := _override(thing.__class__, _REDIRECTING):
        raise _refusal(f"its own {method}, which may change keys or server")


def _settings_of(pool: Any) -> Settings:  # noqa: ANN401
    return _checked({**pool.connection_kwargs, "connection_class": pool.connection_class})


def _checked(settings: Settings) -> Settings:
    kind = settings.get("connection_class")
    if kind is not None and _package(kind) not in _LIBRARIES:
        name = getattr(kind, "__name__", type(kind).__name__)
        raise _refusal(f"connections of its own class, {name}", f"{_GIVE_URL}, in tests by memory:")
    for name, what in _UNREADABLE.items():
        if settings.get(name):
            raise _refusal(f"{what} ({name})")
    return settings


def _connects_by(settings: Settings, name: str) -> bool:
    kinds = getattr(settings.get("connection_class"), "__mro__", ())
    return any(kind.__name__ == name for kind in kinds)


def _has_tls(settings: Settings) -> bool:
    return bool(settings.get("ssl")) or _connects_by(settings, "SSLConnection")


def _server(kind: str, rest: str, settings: Settings, given: TlsParts) -> Server:
    if _has_tls(settings):
        return Server(f"rediss{kind}://{rest}", _tls(settings, given))
    return Server(f"redis{kind}://{rest}", given)


def _cluster(cluster: Any, given: TlsParts) -> Server:  # noqa: ANN401
    manager = cluster.nodes_manager
    if getattr(manager, "address_remap", None):
        raise _refusal("an address_remap", f"{_GIVE_URL}, with the parameter announced")
    # A cluster puts a method of its own in the place of the program's function, and calls that.
    settings = {
        name: value
        for name, value in manager.connection_kwargs.items()
        if getattr(value, "__self__", None) is not cluster
    } | {"redis_connect_func": getattr(cluster, "user_on_connect_func", None)}
    # The manager's list follows the cluster, so the first one gives the same URL at any time.
    nodes = getattr(cluster, "startup_nodes", None) or list(manager.startup_nodes.values())
    hosts = _hosts(_address(node.host, node.port) for node in nodes)
    rest = f"{_login(_checked(settings))}{hosts}/{_database(settings)}"
    return _server("+cluster", rest, settings, given)


def _sentinel(pool: Any, settings: Settings, given: TlsParts) -> Server:  # noqa: ANN401
    manager = pool.sentinel_manager
    if not pool.is_master:
        raise _refusal("only replicas", "give sentinel.master_for(name)")
    if getattr(manager, "_force_master_ip", None):
        raise _refusal("a force_master_ip", f"{_GIVE_URL}, with the parameter announced")
    sentinels = [_settings_of(one.connection_pool) for one in manager.sentinels]
    if not sentinels:
        raise _refusal("no Sentinels", "give Sentinel([(host, port)])")
    if _has_tls(sentinels[0]) and not _has_tls(settings):
        raise _refusal("TLS for the Sentinels, but not for the primary", "use TLS for both")
    user, password = _credentials(sentinels[0])
    query = f"master={quote(pool.service_name, safe='')}"
    if user or password:
        query += f"&sentinel_password={password}" + (f"&sentinel_username={user}" if user else "")
    hosts = _hosts(map(_address_in, sentinels))
    rest = f"{_login(settings)}{hosts}/{_database(settings)}?{query}"
    return _server("+sentinel", rest, settings, given)


def _hosts(addresses: Iterable[str]) -> str:
    """Sorts the addresses, as the libraries reorder them. A URL has at most 100."""
    return ",".join(sorted(set(addresses))[:100])


def _address_in(settings: Settings) -> str:
    return _address(settings.get("host", "localhost"), settings.get("port", 6379))


def _address(host: object, port: object) -> str:
    # The host is not shown, as it may be a URL with a password.
    if not isinstance(host, str) or not host or any(sign in host for sign in ",/?#@"):
        raise _refusal("a host that is no name or address", "give it host=NAME, or use from_url")
    if not str(port).isdecimal():
        raise _refusal("a port that is no number", "give it port=6379")
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _database(settings: Settings) -> str:
    database = str(settings.get("db") or 0)
    if not database.isdecimal():
        raise _refusal("a database that is no number", "give it db=0")
    return database


def _credentials(settings: Settings) -> tuple[str, str]:
    """Returns user and password with the escapes of a URL; an empty text for a missing one."""
    parts = settings.get("username"), settings.get("password")
    provider = settings.get("credential_provider")
    if provider is not None:
        kind = type(provider)
        if _package(kind) not in _LIBRARIES or not hasattr(provider, "password"):
            raise _refusal("a credential_provider", f"{_GIVE_URL}, with password or password_file")
        parts = provider.username, provider.password
    encoding = settings.get("encoding") or "utf-8"
    user, password = (
        quote(part if isinstance(part, bytes) else str(part or "").encode(encoding), safe="")
        for part in parts
    )
    return user, password


def _login(settings: Settings) -> str:
    user, password = _credentials(settings)
    return f"{user}:{password}@" if user or password else ""


def _tls(settings: Settings, given: TlsParts) -> TlsParts:
    """Joins the TLS options. The name in the certificate is checked even if the client doesn't."""
    ca, cert, key, server_name, min_version, danger = given
    if ca is None and not danger:
        ca = _authorities(settings)
    if cert is None and key is None:
        if settings.get("ssl_password"):
            raise _refusal("an encrypted key", "give tls_cert, and tls_key without encryption")
        cert = _path(settings.get("ssl_certfile"))
        # Without a file of its own, the key is in that of the certificate.
        key = _path(settings.get("ssl_keyfile")) or cert
    # 772 is TLS 1.3 in `ssl.TLSVersion`, and -1 the newest version.
    if min_version is None and str(settings.get("ssl_min_version")) in ("772", "-1"):
        min_version = "1.3"
    return ca, cert, key, server_name, min_version, danger


def _authorities(settings: Settings) -> str | bytes | None:
    if settings.get("ssl_cert_reqs", "required") in (None, "none", 0):
        raise _refusal(
            "the check of the server's certificate turned off (ssl_cert_reqs)",
            "give the server's CA as tls_ca; to accept any certificate, set the option "
            "danger_accept_invalid_certs",
        )
    file, data = _path(settings.get("ssl_ca_certs")), settings.get("ssl_ca_data")
    if settings.get("ssl_ca_path") or (data and not isinstance(data, str)):
        raise _refusal("CAs in a folder or in DER", "give the server's CA as tls_ca")
    if not data:
        return file
    try:
        return (Path(file).read_bytes() + b"\n" if file else b"") + str(data).encode()
    except OSError as error:
        raise _refusal(f"unreadable CAs ({error})", "correct ssl_ca_certs") from None


def _path(path: str | bytes | os.PathLike[str] | None) -> str | None:
    return os.fsdecode(path) if path else None
