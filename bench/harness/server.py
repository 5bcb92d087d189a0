"""A private redis-server on one core, without persistence, and access to its counters."""

import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness import pinned

START_LIMIT_S = 60.0
REQUESTS_PER_READING = 2
PAUSE_SCRIPT = Path(__file__).resolve().parents[2] / "core/src/protocol/redis/lua/pause.lua"
"""The script that a server has once its first recovery pause is over."""


@dataclass(frozen=True)
class Counts:
    """The server's request and command counters, or the difference between two readings."""

    requests: int
    calls: dict[str, int]

    def since(self, earlier: Counts) -> Counts:
        calls = {name: n - earlier.calls.get(name, 0) for name, n in self.calls.items()}
        del calls["info"]
        return Counts(
            self.requests - earlier.requests - REQUESTS_PER_READING,
            {name: n for name, n in calls.items() if n > 0},
        )

    def scripts(self) -> int:
        """Returns the number of script calls, without the commands that the scripts ran."""
        return sum(self.calls.get(name, 0) for name in ("eval", "evalsha", "fcall"))


class Server:
    def __init__(self, program: str, core: int, options: Sequence[str] = ()) -> None:
        self._folder = tempfile.TemporaryDirectory(prefix="fencelock-bench-")
        log = Path(self._folder.name) / "log"
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port: int = probe.getsockname()[1]
        command = [program, "--bind", "127.0.0.1", "--port", str(self.port)]
        command += ["--save", "", "--appendonly", "no", "--dir", self._folder.name]
        command += ["--logfile", str(log), *options]
        self._process = pinned.start(command, core, subprocess.DEVNULL, pipes=False)
        try:
            self._socket = self._connect(log)
        except BaseException:
            self.stop()
            raise
        self._replies = self._socket.makefile("rb")
        self.kind, self.version = "Redis", self._field("server", "redis_version")
        # Valkey reports a compatible `redis_version`, and its own version in `valkey_version`.
        if "\nvalkey_version:" in self._info("server"):
            self.kind, self.version = "Valkey", self._field("server", "valkey_version")
        self._skip_first_pause()

    @property
    def url(self) -> str:
        return f"redis://127.0.0.1:{self.port}"

    def stop(self) -> None:
        self._process.terminate()
        self._process.wait()
        self._folder.cleanup()

    def counts(self) -> Counts:
        calls = {}
        for line in self._info("commandstats").splitlines():
            name, _, fields = line.removeprefix("cmdstat_").partition(":calls=")
            if fields:
                calls[name] = int(fields.partition(",")[0])
        # Without pipelining, one read is one request. Unlike the count of commands, this count
        # excludes the commands that scripts run.
        return Counts(int(self._field("stats", "total_reads_processed")), calls)

    def cpu_seconds(self) -> float:
        """Returns the CPU time that the server has used."""
        return sum(float(self._field("cpu", f"used_cpu_{kind}")) for kind in ("sys", "user"))

    def connections(self) -> int:
        return int(self._field("clients", "connected_clients"))

    def subscriptions(self) -> int:
        """Returns the number of channels that have a subscriber."""
        return int(self._field("stats", "pubsub_channels"))

    def memory_bytes(self) -> int:
        return int(self._field("memory", "used_memory"))

    def connection_bytes(self) -> dict[str, int]:
        """Returns the memory of each open connection, by the connection's id."""
        lines = self._request_text("CLIENT LIST").split("\n")
        clients = [dict(word.split("=", 1) for word in line.split()) for line in lines]
        return {client["id"]: int(client["tot-mem"]) for client in clients if client}

    def memory_bytes_without(self, connection_ids: Collection[str]) -> int:
        """Returns the used memory, less that of those of these connections that are still open."""
        sizes = self.connection_bytes()
        return self.memory_bytes() - sum(sizes.get(id_, 0) for id_ in connection_ids)

    def descriptors(self) -> int:
        return len(list(Path(f"/proc/{self._process.pid}/fd").iterdir()))

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Suspends the server, so that requests pile up in its sockets as under full load."""
        self._process.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._process.send_signal(signal.SIGCONT)

    def flush_all(self) -> None:
        self._socket.sendall(b"FLUSHALL SYNC\r\n")
        self._replies.readline()

    def _connect(self, log: Path) -> socket.socket:
        deadline = time.monotonic() + START_LIMIT_S
        while time.monotonic() < deadline and self._process.poll() is None:
            try:
                return socket.create_connection(("127.0.0.1", self.port), timeout=START_LIMIT_S)
            except ConnectionRefusedError:
                time.sleep(0.02)
        raise RuntimeError(f"redis-server did not start:\n{log.read_text(errors='replace')}")

    def _skip_first_pause(self) -> None:
        script = PAUSE_SCRIPT.read_bytes().decode()
        size = len(script.encode())
        self._request_text(f"*3\r\n$6\r\nSCRIPT\r\n$4\r\nLOAD\r\n${size}\r\n{script}")

    def _field(self, section: str, field: str) -> str:
        for line in self._info(section).splitlines():
            name, _, value = line.partition(":")
            if name == field:
                return value
        raise RuntimeError(f"INFO {section} of this server has no {field}")

    def _info(self, section: str) -> str:
        return self._request_text(f"INFO {section}")

    def _request_text(self, command: str) -> str:
        self._socket.sendall(f"{command}\r\n".encode())
        header = self._replies.readline()
        if not header.startswith(b"$"):
            raise RuntimeError(f"{command}: {header!r}")
        return self._replies.read(int(header[1:]) + 2).decode()
