"""`connect` and `DistributedLock` with the clients of redis-py and valkey-py."""

import asyncio
import pickle
import ssl
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import redis
import redis.asyncio
import trustme
import valkey
import valkey.asyncio

import fencelock
from conftest import LONG, Server, eventually, reserve_port
from test_tls import TlsServer

HOST = "127.0.0.1"
ODD_PASSWORD = "p@ss:/?#% &=+ü"

CLIENTS: dict[str, Any] = {
    "redis": redis.Redis,
    "redis.asyncio": redis.asyncio.Redis,
    "valkey": valkey.Valkey,
    "valkey.asyncio": valkey.asyncio.Valkey,
}
every_library = pytest.mark.parametrize("library", CLIENTS)


def assert_locks_on(theirs: Any, raw: redis.Redis, **options: Any) -> None:
    """Checks that a client created from `theirs` stores its keys in the database of `raw`."""
    with raw, fencelock.connect(theirs, **options) as client, client.lock("where"):
        assert raw.exists("where")


@every_library
def test_address_and_database_are_read(library: str, server: Server) -> None:
    kind, pool = CLIENTS[library], sys.modules[library].ConnectionPool
    for theirs in (
        kind(host=HOST, port=server.port, db=3),
        kind.from_url(f"redis://{HOST}:{server.port}?db=3&socket_timeout=1"),
        pool(host=HOST, port=str(server.port), db="3"),
        sys.modules[library].BlockingConnectionPool(host=HOST, port=server.port, db=3),
    ):
        assert_locks_on(theirs, redis.Redis(HOST, server.port, 3))


def test_asyncio_and_distributed_lock_take_a_client(server: Server, name: str) -> None:
    async def main() -> None:
        theirs = redis.asyncio.Redis(host=HOST, port=server.port, db=2)
        async with fencelock.aio.connect(theirs, prefix="p:") as client, client.lock(name):
            assert raw.exists(f"p:{name}")

    with redis.Redis(HOST, server.port, 2) as raw:
        asyncio.run(main())
        first = fencelock.DistributedLock(name, raw)
        second = fencelock.DistributedLock(name, client=raw)
        for lock in (first, second, pickle.loads(pickle.dumps(first))):
            assert lock._active_client is first._active_client
            with lock:
                assert raw.exists(name)


def test_a_login_may_have_any_characters(own_server: Server) -> None:
    address: dict[str, Any] = {"host": HOST, "port": own_server.port}
    with redis.Redis(**address) as raw:
        raw.execute_command("ACL", "SETUSER", "a@b", "on", f">{ODD_PASSWORD}", "~*", "&*", "+@all")
        raw.config_set("requirepass", f"other{ODD_PASSWORD}")
    provider = redis.UsernamePasswordCredentialProvider("a@b", ODD_PASSWORD)
    logins: list[dict[str, Any]] = [
        {"username": "a@b", "password": ODD_PASSWORD},
        {"password": f"other{ODD_PASSWORD}".encode()},
        {"credential_provider": provider},
    ]
    for login in logins:
        assert_locks_on(redis.Redis(**address, **login), redis.Redis(**address, **login))
    with pytest.raises(fencelock.DeniedError):
        fencelock.connect(redis.Redis(**address, password=ODD_PASSWORD))


@pytest.fixture(scope="module")
def tls_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsServer]:
    tls_server = TlsServer(tmp_path_factory.mktemp("tls"))
    yield tls_server
    tls_server.server.stop()


@pytest.mark.unix("a Unix socket")
@every_library
def test_a_unix_socket_is_read(
    library: str, tls_server: TlsServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tls_server.socket.parent)
    theirs = CLIENTS[library](unix_socket_path=tls_server.socket.name, db=4)
    assert_locks_on(theirs, redis.Redis(HOST, tls_server.server.port, 4))


@every_library
def test_tls_options_are_read(library: str, tls_server: TlsServer, tmp_path: Path) -> None:
    def locks(given: dict[str, Any], **settings: Any) -> None:
        theirs = CLIENTS[library](host=HOST, port=tls_server.port, ssl=True, **settings)
        assert_locks_on(theirs, redis.Redis(HOST, tls_server.server.port), **given)

    own = {"ssl_certfile": str(tls_server.cert), "ssl_keyfile": str(tls_server.key)}
    both = tmp_path / "both.pem"
    both.write_bytes(tls_server.key.read_bytes() + tls_server.cert.read_bytes())
    locks({}, ssl_ca_certs=str(tls_server.ca), ssl_min_version=ssl.TLSVersion.TLSv1_3, **own)
    locks({}, ssl_ca_data=tls_server.ca.read_text(), ssl_certfile=str(both))
    locks({"tls_ca": tls_server.ca}, ssl_ca_certs="missing.pem", **own)
    locks({"danger_accept_invalid_certs": True}, ssl_cert_reqs="none", **own)
    for off in ("none", None, ssl.CERT_NONE):
        with pytest.raises(fencelock.InvalidArgumentError, match="danger_accept_invalid_certs"):
            locks({}, ssl_cert_reqs=off, **own)
    with pytest.raises(fencelock.UnavailableError, match="tls_ca"):
        locks({}, **own)


@every_library
def test_a_clients_cas_add_to_those_of_the_system(
    library: str, tls_server: TlsServer, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def locks(given: dict[str, Any], **settings: Any) -> None:
        own = {"ssl_certfile": str(tls_server.cert), "ssl_keyfile": str(tls_server.key)}
        theirs = CLIENTS[library](host=HOST, port=tls_server.port, ssl=True, **own, **settings)
        assert_locks_on(theirs, redis.Redis(HOST, tls_server.server.port), **given)

    former = tmp_path / "former.pem"
    trustme.CA().cert_pem.write_to_path(former)
    monkeypatch.delenv("SSL_CERT_DIR", raising=False)
    monkeypatch.setenv("SSL_CERT_FILE", str(tls_server.ca))
    locks({}, ssl_ca_certs=str(former))
    locks({}, ssl_ca_data=former.read_text())
    with pytest.raises(fencelock.UnavailableError, match="no trusted CA"):
        locks({"tls_ca": former}, ssl_ca_certs=str(former))
    # This system has no CAs.
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "missing.pem"))
    locks({}, ssl_ca_certs=str(tls_server.ca))
    with pytest.raises(fencelock.UnavailableError, match="no trusted CA"):
        locks({}, ssl_ca_certs=str(former))


@every_library
def test_a_client_may_check_the_ca_without_the_name(library: str, tls_server: TlsServer) -> None:
    def locks(given: dict[str, Any], **settings: Any) -> None:
        own = {"ssl_certfile": str(tls_server.cert), "ssl_keyfile": str(tls_server.key)}
        # The certificate names only the address.
        theirs = CLIENTS[library](
            host="localhost", port=tls_server.port, ssl=True, **own, **settings
        )
        assert_locks_on(theirs, redis.Redis(HOST, tls_server.server.port), **given)

    ca = str(tls_server.ca)
    locks({}, ssl_ca_certs=ca, ssl_check_hostname=False)
    with pytest.raises(fencelock.UnavailableError, match="not valid for the name"):
        locks({}, ssl_ca_certs=ca, ssl_check_hostname=True)
    with pytest.raises(fencelock.UnavailableError, match="not valid for the name"):
        locks({"tls_server_name": "other"}, ssl_ca_certs=ca, ssl_check_hostname=False)
    with pytest.raises(fencelock.UnavailableError, match="no trusted CA"):
        locks({}, ssl_check_hostname=False)


@every_library
def test_a_missing_host_is_this_machine(library: str, server: Server) -> None:
    assert_locks_on(CLIENTS[library](host=None, port=server.port), redis.Redis(HOST, server.port))


class Sentinel(Server):
    """A Sentinel with a password of its own."""

    def __init__(self, primary: Server) -> None:
        self.primary = primary
        super().__init__()

    def start(self) -> None:
        file = Path(self.folder.name, "sentinel.conf")
        lines = [f"port {self.port}", f"bind {HOST}", "requirepass s&=@"]
        # The first group is not the one that the clients name.
        lines += [f"sentinel monitor other {HOST} {self.port} 1"]
        lines += [f"sentinel monitor locks {HOST} {self.primary.port} 1"]
        file.write_text("\n".join(lines))
        command = [self.binary, str(file), "--sentinel"]
        self.process = subprocess.Popen(command, cwd=self.folder.name, stdout=subprocess.DEVNULL)
        eventually(self.answers, "the Sentinel's first answer")

    def skip_first_pause(self) -> None:
        """Does nothing, as a Sentinel has no scripts."""


@pytest.mark.unix("a Sentinel, which is not started under wine")
def test_sentinels_are_asked_for_the_primary(request: pytest.FixtureRequest) -> None:
    primary = Server("--requirepass", ODD_PASSWORD)
    request.addfinalizer(primary.stop)
    sentinel = Sentinel(primary)
    request.addfinalizer(sentinel.stop)
    for library in CLIENTS:
        manager = sys.modules[library].Sentinel(
            [(HOST, sentinel.port)], sentinel_kwargs={"password": "s&=@"}, password=ODD_PASSWORD
        )
        assert_locks_on(
            manager.master_for("locks", db=5), redis.Redis(HOST, primary.port, 5, ODD_PASSWORD)
        )


@pytest.mark.unix("a Sentinel, which is not started under wine")
@pytest.mark.parametrize("library", CLIENTS)
def test_min_other_sentinels_counts(library: str, request: pytest.FixtureRequest) -> None:
    primary = Server()
    request.addfinalizer(primary.stop)
    sentinel = Sentinel(primary)
    request.addfinalizer(sentinel.stop)
    manager = sys.modules[library].Sentinel(
        [(HOST, sentinel.port)], min_other_sentinels=1, sentinel_kwargs={"password": "s&=@"}
    )
    # Unlike `connect`, a single attempt does not retry until its timeout.
    with (
        fencelock.connect(
            manager.master_for("locks"), lazy=True, connect_timeout=60, response_timeout=60
        ) as client,
        pytest.raises(fencelock.UnavailableError, match="too few for min_other_sentinels=1"),
    ):
        client.lock("a", ttl=60).try_acquire()


if LONG:  # A new cluster needs 2 s before it serves.

    @pytest.mark.unix("a cluster, which is not started under wine")
    def test_a_cluster_is_read(request: pytest.FixtureRequest) -> None:
        options = ["--cluster-enabled", "yes", "--cluster-port", str(reserve_port())]
        options += ["--cluster-announce-ip", HOST, "--requirepass", ODD_PASSWORD]
        node = Server(*options, binary="redis-server")
        request.addfinalizer(node.stop)
        raw: Any = redis.Redis(HOST, node.port, password=ODD_PASSWORD)
        raw.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually(lambda: raw.cluster("info")["cluster_state"] == "ok", "the cluster")
        kinds: list[Any] = [redis.RedisCluster, valkey.ValkeyCluster]
        for kind, lock_class in zip(
            kinds, (fencelock.redis.Lock, fencelock.valkey.Lock), strict=True
        ):
            with kind(host=HOST, port=node.port, password=ODD_PASSWORD) as theirs:
                assert_locks_on(theirs, raw)
                with theirs.lock("é", timeout=60, lock_class=lock_class) as lock:
                    assert lock.extend(1)
                    assert lock.owned()
            with kind(
                host=HOST, port=node.port, password=ODD_PASSWORD, address_remap=lambda at: at
            ) as theirs:
                with pytest.raises(fencelock.InvalidArgumentError, match="announced"):
                    fencelock.connect(theirs)

        async def main(kind: Any) -> None:
            async with kind(host=HOST, port=node.port, password=ODD_PASSWORD) as theirs:
                assert_locks_on(theirs, raw)

        asyncio.run(main(redis.asyncio.RedisCluster))
        asyncio.run(main(valkey.asyncio.ValkeyCluster))


class Tunnel(redis.Connection):
    pass


class Prefixed(redis.Redis):
    def execute_command(self, *args: Any, **options: Any) -> None:
        pass


class Empty(redis.CredentialProvider):
    password = "secret"


def sentinel(**options: Any) -> Any:
    kind: Any = redis.Sentinel
    return kind([(HOST, 1)], password="secret", **options)


def plain(**options: Any) -> redis.Redis:
    usual: dict[str, Any] = {"host": HOST, "port": 1, "password": "secret"}
    return redis.Redis(**usual | options)


UNREADABLE: dict[str, Callable[[], Any]] = {
    "Tunnel": lambda: redis.ConnectionPool(Tunnel, host=HOST, port=1),
    "Prefixed.execute_command": lambda: Prefixed(HOST, 1),
    "without get_credentials": lambda: plain(password=None, credential_provider=Empty()),
    "for the Sentinels": lambda: sentinel(
        sentinel_kwargs={"credential_provider": Empty()}
    ).master_for("locks"),
    "redis_connect_func": lambda: plain(redis_connect_func=print),
    "encrypted key": lambda: plain(ssl=True, ssl_password="secret"),
    "folder": lambda: plain(ssl=True, ssl_ca_path="cas"),
    "OCSP": lambda: plain(ssl=True, ssl_validate_ocsp=True),
    "from_url": lambda: plain(host=f"redis://:secret@{HOST}:1"),
    "db=0": lambda: plain(db="0?prefix=a"),
    "only replicas": lambda: sentinel().slave_for("locks"),
    "master_for": sentinel,
    "force_master_ip": lambda: sentinel(force_master_ip=HOST).master_for("locks"),
    "TLS for both": lambda: sentinel(sentinel_kwargs={"ssl": True}).master_for("locks"),
}


@pytest.mark.parametrize("message", UNREADABLE)
def test_unsupported_settings_are_rejected(message: str) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match=message) as caught:
        fencelock.connect(UNREADABLE[message](), lazy=True)
    assert "secret" not in "".join(traceback.format_exception(caught.value))


def test_an_ipv6_address_gets_brackets() -> None:
    with fencelock.connect(plain(host="::1"), lazy=True) as client:
        assert client.server == "redis://[::1]:1/0"


def test_importing_fencelock_imports_no_client() -> None:
    code = "import sys, fencelock.aio; assert not {'redis', 'valkey', 'django'} & {*sys.modules}"
    subprocess.run([sys.executable, "-c", code], check=True)
