"""`doctor` fails for a setup in which two clients can hold one lock."""

import itertools
import select
import socket
import socketserver
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

import pytest
from metrics import server
from shell import HANG_LIMIT, doctor_errors, eventually, fencelock


def doctor(url: str, *options: str) -> subprocess.CompletedProcess[str]:
    return fencelock("doctor", "--url", url, "--server-timeout", f"{HANG_LIMIT:.0f}s", *options)


def send(port: int, command: str) -> str:
    words = ["redis-cli", "-e", "-p", str(port), *command.split()]
    return subprocess.check_output(words, text=True, timeout=HANG_LIMIT)


def ports(url: str) -> list[int]:
    return [int(host.rpartition(":")[2]) for host in urlsplit(url).netloc.split(",")]


@contextmanager
def balancer(targets: list[int]) -> Iterator[str]:
    """Yields one URL whose connections go to each of these local ports in turn."""
    turns = itertools.cycle(targets)

    class Relay(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            with suppress(OSError), socket.create_connection(("127.0.0.1", next(turns))) as target:
                other_end = {self.request: target, target: self.request}
                while True:
                    for source in select.select(other_end, [], [])[0]:
                        if not (data := source.recv(65536)):
                            return
                        other_end[source].sendall(data)

    class Listener(socketserver.ThreadingTCPServer):
        request_queue_size = 128
        daemon_threads = True

    with Listener(("127.0.0.1", 0), Relay) as listener:
        threading.Thread(target=listener.serve_forever, args=[0.02], daemon=True).start()
        try:
            yield f"redis://127.0.0.1:{listener.server_address[1]}/0"
        finally:
            listener.shutdown()


def test_only_a_policy_that_evicts_any_key_fails() -> None:
    with server("--maxmemory", "50mb", "--maxmemory-policy", "volatile-lru") as url:
        assert not doctor_errors(doctor(url, "--probe"))
        send(ports(url)[0], "CONFIG SET maxmemory-policy allkeys-lru")
        plain = doctor(url)
        refused = doctor(url, "--probe")
        accepted = doctor(f"{url}?danger_accept_unsafe_server=true", "--probe")
    for done in (plain, refused, accepted):
        assert "(allkeys-lru)" in doctor_errors(done)[0], done.stdout
        assert "CONFIG SET maxmemory-policy noeviction" in done.stdout
    assert "a lock is inspected" in plain.stdout
    assert "no lock is granted: " in doctor_errors(refused)[1]
    assert "a waiter gets the lock" in accepted.stdout


def test_a_lock_can_be_freed_on_a_server_that_clients_refuse() -> None:
    with server("--maxmemory", "50mb", "--maxmemory-policy", "allkeys-lru") as url:
        send(ports(url)[0], "SET job token PX 3600000")
        done = fencelock("release", "--force", "--url", url, "job")
        assert (done.returncode, send(ports(url)[0], "EXISTS job")) == (0, "0\n"), done.stderr


@pytest.mark.parametrize(
    ("setting", "code"), [("maxmemory 1", "OOM"), ("min-replicas-to-write 1", "NOREPLICAS")]
)
@pytest.mark.parametrize("permission", ["+info", "-info"])
def test_a_server_that_refuses_writes_fails(setting: str, code: str, permission: str) -> None:
    with server() as url:
        send(ports(url)[0], f"ACL SETUSER default {permission}")
        send(ports(url)[0], f"CONFIG SET {setting}")
        done = doctor(url)
    assert done.returncode == 1
    assert any(f"({code})" in error for error in doctor_errors(done)), done.stdout


def test_a_timeout_names_the_command_that_frees_a_rebuilt_lock(
    start: Callable[..., subprocess.Popen[str]],
) -> None:
    with server() as url:
        send(ports(url)[0], "CONFIG SET maxmemory 1gb")
        send(ports(url)[0], "CONFIG SET maxmemory-policy volatile-lru")
        holder = start("run", "--url", url, "--ttl", "1h", "job", "--", "sleep", "600")
        eventually(lambda: send(ports(url)[0], "DEL job") == "1\n", "the lock's key is deleted")
        wait = ("run", "--url", url, "-w", "500ms", "job", "--", "true")
        eventually(lambda: "fencelock release" in fencelock(*wait).stderr, "the command is named")
        holder.terminate()
        holder.wait(HANG_LIMIT)


def test_a_server_without_persistence_needs_the_recovery_pause() -> None:
    with server() as url:
        assert not doctor_errors(doctor(url))
        (error,) = doctor_errors(doctor(f"{url}?recovery_pause=0"))
    assert "the recovery pause is off" in error


def test_the_probe_notices_several_servers_behind_one_address() -> None:
    with server() as one, server() as other:
        with balancer(ports(one)) as url:
            assert not doctor_errors(doctor(url, "--probe"))
        # The first connections agree, as they often do by chance.
        with balancer(ports(one) * 8 + ports(other)) as url:
            done = doctor(url, "--probe")
    assert "leads to several servers" in "".join(doctor_errors(done)), done.stdout


@pytest.mark.ci
def test_the_sentinels_are_compared() -> None:
    with server("sentinel") as url, server() as stray:
        first, *_, last = ports(url)
        for port in ports(url):
            send(port, "SENTINEL SET locks down-after-milliseconds 300000")
        eventually(lambda: "name the same primary" in doctor(url).stdout, "the Sentinels agree")
        _, primary = send(first, "SENTINEL GET-MASTER-ADDR-BY-NAME locks").split()

        send(last, "SENTINEL REMOVE locks")
        done = doctor(url)
        assert not doctor_errors(done)
        assert f"the Sentinel 127.0.0.1:{last} can't be compared" in done.stdout

        send(last, f"SENTINEL MONITOR locks 127.0.0.1 {ports(stray)[0]} 2")
        with balancer(ports(url)) as shared:
            for each in (url, shared):
                (error,) = doctor_errors(doctor(each))
                assert f"says 127.0.0.1:{primary}" in error
                assert f"says 127.0.0.1:{ports(stray)[0]}" in error


@pytest.mark.ci
def test_zookeeper_reports_its_version_and_a_cut_ttl() -> None:
    with server("zookeeper") as url:
        with socket.create_connection(("127.0.0.1", ports(url)[0]), HANG_LIMIT) as connection:
            connection.sendall(b"srvr")
            version = connection.makefile().readline().split()[2].partition("-")[0]
        cut = doctor(url, "--ttl", "2h")
        whole = doctor(url, "--ttl", "1h", "--probe")
    is_unsafe = [int(part) for part in version.split(".")] < [3, 9, 4]
    assert f"has version {version}" in cut.stdout
    assert (cut.returncode, "which is unsafe" in cut.stdout) == (is_unsafe, is_unsafe)
    assert "cuts a TTL of " in cut.stdout and "maxSessionTimeout=7200000" in cut.stdout
    assert "does not cut" in whole.stdout and not doctor_errors(whole)
