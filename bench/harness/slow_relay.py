"""A relay that stands for a busy Redis: slow_relay.py SERVER_PORT.

It is driven like an adapter. `hello` returns its port. `break RATE` closes all connections, and
limits the later ones to RATE commands a second, in total. `heal` ends the limit.
"""

import socket
import sys
import threading
import time
from contextlib import suppress

# Redis reads this much from a connection, and runs its commands before it turns to the next one.
READ_BYTES = 16 * 1024
# A thread that wakes late may make up for this much time, so that the full rate is reached.
CATCH_UP_S = 0.02


class CommandCounter:
    """Counts the commands in a client's stream, wherever the reads divide it."""

    def __init__(self) -> None:
        self._partial_line = b""
        self._bytes_to_skip = 0

    def count(self, read: bytes) -> int:
        data, position, commands = self._partial_line + read, self._bytes_to_skip, 0
        while (end := data.find(b"\r\n", position)) >= 0:
            line, position = data[position:end], end + 2
            if line.startswith(b"$"):
                position += int(line[1:]) + 2
            else:
                commands += 1
        self._partial_line, self._bytes_to_skip = data[position:], max(0, position - len(data))
        return commands


class RateLimit:
    def __init__(self, commands_per_s: int) -> None:
        self._commands_per_s = commands_per_s
        self._busy_until = 0.0
        self._mutex = threading.Lock()

    def reserve(self, commands: int, now: float) -> float:
        """Queues the commands behind all earlier ones, and returns the seconds until they end."""
        with self._mutex:
            start = max(self._busy_until, now - CATCH_UP_S)
            self._busy_until = start + commands / self._commands_per_s
            return max(0, self._busy_until - now)


def shut_down(*sockets: socket.socket) -> None:
    for each in sockets:
        with suppress(OSError):
            each.shutdown(socket.SHUT_RDWR)


class Relay:
    def __init__(self, server_port: int) -> None:
        self._server_port = server_port
        self._listener = socket.create_server(("127.0.0.1", 0))
        self._sockets: set[socket.socket] = set()
        self._limit: RateLimit | None = None
        self._mutex = threading.Lock()

    def serve(self) -> None:
        threading.Thread(target=self._accept, daemon=True).start()
        for line in sys.stdin:
            with self._mutex:
                match line.split():
                    case ["break", rate]:
                        self._limit = RateLimit(int(rate))
                        shut_down(*self._sockets)
                    case ["heal"]:
                        self._limit = None
            print(f"ok port={self._listener.getsockname()[1]}", flush=True)

    def _accept(self) -> None:
        while True:
            client = self._listener.accept()[0]
            server = socket.create_connection(("127.0.0.1", self._server_port))
            with self._mutex:
                self._sockets |= {client, server}
                limit = self._limit
            for direction in ((client, server, limit), (server, client, None)):
                threading.Thread(target=self._copy, args=direction, daemon=True).start()

    def _copy(self, source: socket.socket, target: socket.socket, limit: RateLimit | None) -> None:
        counter = CommandCounter()
        with suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(READ_BYTES):
                if limit and limit is self._limit:
                    time.sleep(limit.reserve(counter.count(data), time.monotonic()))
                target.sendall(data)
        shut_down(source, target)
        with self._mutex:
            self._sockets.remove(source)


if __name__ == "__main__":
    Relay(int(sys.argv[1])).serve()
