"""`rediss://` and `redis+unix://` URLs, and the TLS options of `connect`."""

import ctypes
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trustme

import fencelock
import wine
from conftest import Server, reserve_port


class TlsServer:
    """A server with a second port for TLS, which requires a client certificate."""

    def __init__(self, folder: Path) -> None:
        authority = trustme.CA()
        shown, own = authority.issue_cert("127.0.0.1"), authority.issue_cert("client")
        self.ca, self.cert, self.key = folder / "ca.pem", folder / "own.pem", folder / "own.key"
        authority.cert_pem.write_to_path(self.ca)
        own.cert_chain_pems[0].write_to_path(self.cert)
        own.private_key_pem.write_to_path(self.key)
        shown.cert_chain_pems[0].write_to_path(folder / "server.pem")
        shown.private_key_pem.write_to_path(folder / "server.key")
        self.port = reserve_port()
        self.socket = folder / "socket"
        options = {
            "--tls-port": self.port,
            "--tls-cert-file": folder / "server.pem",
            "--tls-key-file": folder / "server.key",
            "--tls-ca-cert-file": self.ca,
            "--unixsocket": self.socket,
        }
        # The Redis binaries from wheels lack TLS, so use the system's.
        arguments = [str(word) for option in options.items() for word in option]
        self.server = Server(*arguments, binary="redis-server")

    @property
    def url(self) -> str:
        return f"rediss://127.0.0.1:{self.port}/0"


@pytest.fixture(scope="module")
def tls_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsServer]:
    tls_server = TlsServer(tmp_path_factory.mktemp("tls"))
    yield tls_server
    tls_server.server.stop()


def assert_can_lock(url: str, **options: Any) -> None:
    with fencelock.connect(url, **options) as client, client.lock("a") as lease:
        assert lease.is_held()
        assert client.lock("a").try_acquire() is None


def test_paths_and_pem_are_accepted(tls_server: TlsServer) -> None:
    assert_can_lock(
        tls_server.url, tls_ca=tls_server.ca, tls_cert=tls_server.cert, tls_key=tls_server.key
    )
    assert_can_lock(
        tls_server.url,
        tls_ca=str(tls_server.ca),
        tls_cert=tls_server.cert.read_bytes(),
        tls_key=tls_server.key.read_text(),
        tls_server_name="127.0.0.1",
        tls_min_version="1.3",
        danger_accept_invalid_certs=False,
    )


def test_tls_options_can_be_in_the_url(tls_server: TlsServer) -> None:
    query = f"tls_ca={tls_server.ca}&tls_cert={tls_server.cert}&tls_key={tls_server.key}"
    assert_can_lock(f"{tls_server.url}?{query}")
    with fencelock.DistributedLock("a", url=f"{tls_server.url}?{query}") as lock:
        assert lock.lease is not None
        assert lock.lease.is_held()


def test_an_untrusted_certificate_needs_danger_accept_invalid_certs(tls_server: TlsServer) -> None:
    own: dict[str, Any] = {"tls_cert": tls_server.cert, "tls_key": tls_server.key}
    with pytest.raises(fencelock.UnavailableError, match="tls_ca"):
        fencelock.connect(tls_server.url, **own)
    assert_can_lock(tls_server.url, danger_accept_invalid_certs=True, **own)


def trust_in_windows(ca: Path) -> None:
    """Adds a CA to the user's root certificates."""
    x509, replace, commit = 1, 3, 3
    crypt32, der = ctypes.CDLL("crypt32"), ssl.PEM_cert_to_DER_cert(ca.read_text())
    crypt32.CertOpenSystemStoreW.restype = ctypes.c_void_p
    store = ctypes.c_void_p(crypt32.CertOpenSystemStoreW(None, "ROOT"))
    assert crypt32.CertAddEncodedCertificateToStore(store, x509, der, len(der), replace, None)
    assert crypt32.CertControlStore(store, 0, commit, None)
    assert crypt32.CertCloseStore(store, 0)


@pytest.mark.windows
@pytest.mark.skipif(wine.PORT is None, reason="it would change what a real user trusts")
def test_the_cas_of_windows_are_trusted(
    tls_server: TlsServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    # These variables would replace the system's certificate store.
    for variable in ("SSL_CERT_FILE", "SSL_CERT_DIR"):
        monkeypatch.delenv(variable, raising=False)
    own: dict[str, Any] = {"tls_cert": tls_server.cert, "tls_key": tls_server.key}
    with pytest.raises(fencelock.UnavailableError, match="tls_ca"):
        fencelock.connect(tls_server.url, **own)
    trust_in_windows(tls_server.ca)
    assert_can_lock(tls_server.url, **own)


def test_a_missing_client_certificate_is_denied(tls_server: TlsServer) -> None:
    with pytest.raises(fencelock.DeniedError, match="tls_cert"):
        fencelock.connect(tls_server.url, tls_ca=tls_server.ca)


@pytest.mark.unix("Unix sockets")
def test_a_unix_socket_works(tls_server: TlsServer) -> None:
    assert_can_lock(f"unix://{tls_server.socket}?db=1")
    assert_can_lock(f"redis+unix://{tls_server.socket}")


@pytest.mark.parametrize(
    ("options", "word"),
    [
        ({"tls_ca": 7}, "tls_ca"),
        ({"tls_ca": "/nowhere/ca.pem"}, "/nowhere/ca.pem"),
        ({"tls_cert": b"-----BEGIN CERTIFICATE-----"}, "tls_key"),
        ({"tls_min_version": "1.1"}, "tls_min_version"),
        ({"tls_server_name": 1}, "tls_server_name"),
        ({"danger_accept_invalid_certs": "no"}, "danger_accept_invalid_certs"),
    ],
)
def test_invalid_tls_options_are_rejected(options: dict[str, Any], word: str) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match=word):
        fencelock.connect("rediss://127.0.0.1:1", **options)


def test_tls_options_are_refused_without_tls(url: str) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match="rediss://"):
        fencelock.connect(url, tls_ca=b"-----BEGIN CERTIFICATE-----")


def test_a_key_is_never_shown(tls_server: TlsServer) -> None:
    key = tls_server.key.read_text()
    secret = key.splitlines()[1]
    broken = key.replace("-----END", "-----ENDE")
    for given in (broken, broken.encode()):
        with pytest.raises(fencelock.InvalidArgumentError) as caught:
            fencelock.connect(tls_server.url, tls_cert=tls_server.cert, tls_key=given)
        assert secret not in str(caught.value) + repr(caught.value)
