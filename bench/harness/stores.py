"""Starts a private store of each kind. All but Redis wait for the disk as they do by default."""

import socket
import subprocess
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from harness import pinned
from harness.contenders import OUT
from harness.postgres.contenders import find_testserver
from harness.postgres.server import Postgres
from harness.server import Server

ZOOKEEPER_CLASS_PATH = "/usr/share/java/zookeeper.jar:/usr/share/java/slf4j-nop.jar"


class Store(NamedTuple):
    url: str
    description: str


def make_folder(stack: ExitStack) -> str:
    """Returns a temporary folder on the disk that holds the project."""
    return stack.enter_context(tempfile.TemporaryDirectory(prefix="fencelock-bench-", dir=OUT))


def start_redis(stack: ExitStack, core: int) -> Store:
    server = Server("redis-server", core)
    stack.callback(server.stop)
    return Store(server.url, f"{server.kind} {server.version}")


def start_postgres(stack: ExitStack, core: int) -> Store:
    server = Postgres(find_testserver(), core)
    stack.callback(server.stop)
    url = server.new_database()
    server.make_durable()
    return Store(url, server.description())


def start_zookeeper(stack: ExitStack, core: int) -> Store:
    folder = make_folder(stack)
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    settings = Path(folder) / "zoo.cfg"
    settings.write_text(
        f"tickTime=2000\ndataDir={folder}/data\nclientPort={port}\nadmin.enableServer=false\n"
        "clientPortAddress=127.0.0.1\nmaxClientCnxns=0\n"
    )
    main = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
    java = ["java", "-Xmx256m", "-XX:+UseSerialGC", "-cp", ZOOKEEPER_CLASS_PATH]
    server = pinned.start([*java, main, str(settings)], core, subprocess.DEVNULL, pipes=False)
    stack.callback(server.wait)
    stack.callback(server.kill)
    deadline = time.monotonic() + 30
    while time.monotonic() < deadline and server.poll() is None:
        try:
            socket.create_connection(("127.0.0.1", port)).close()
            return Store(f"zookeeper://127.0.0.1:{port}", "one ZooKeeper")
        except ConnectionRefusedError:
            time.sleep(0.05)
    raise RuntimeError("ZooKeeper did not start; is Debian's package zookeeper installed?")


def start_kubernetes(stack: ExitStack, core: int) -> Store:
    server = pinned.start([str(find_testserver()), "kubernetes"], core, stderr=2)
    # The test server stops the API server and etcd when its stdin closes.
    stack.callback(server.communicate)
    assert server.stdout
    if url := server.stdout.readline().decode().strip():
        return Store(url, "one Kubernetes API server with its etcd")
    raise RuntimeError("Kubernetes did not start; run scripts/setup/setup.sh kubernetes")


def start_file(stack: ExitStack, core: int) -> Store:
    return Store(f"file:{make_folder(stack)}/locks.db", "a file")


STARTERS: dict[str, Callable[[ExitStack, int], Store]] = {
    "redis": start_redis,
    "postgres": start_postgres,
    "zookeeper": start_zookeeper,
    "kubernetes": start_kubernetes,
    "file": start_file,
}
"""Each starts its server on a core, and lets the stack stop it."""
