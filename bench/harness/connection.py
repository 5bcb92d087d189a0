"""A minimal Redis connection, which sends commands and parses replies."""

import socket
from collections.abc import Iterable, Sequence
from typing import Any

Word = str | bytes
# A pipeline longer than this could fill both sides' buffers while nobody reads.
MAX_PIPELINE = 200


class ServerError(Exception):
    """The server answered with an error."""


def encode_command(words: Sequence[Word]) -> bytes:
    raw = [word if isinstance(word, bytes) else word.encode() for word in words]
    return b"*%d\r\n" % len(raw) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in raw)


class Connection:
    def __init__(self, port: int, host: str = "127.0.0.1") -> None:
        self.socket = socket.create_connection((host, port), timeout=60)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._replies = self.socket.makefile("rb")

    def request(self, *words: Word) -> Any:
        self.socket.sendall(encode_command(words))
        return self.reply()

    def request_all(self, commands: Iterable[Sequence[Word]]) -> list[Any]:
        waiting = [encode_command(words) for words in commands]
        replies = []
        for first in range(0, len(waiting), MAX_PIPELINE):
            some = waiting[first : first + MAX_PIPELINE]
            self.socket.sendall(b"".join(some))
            replies += [self.reply() for _ in some]
        return replies

    def reply(self) -> Any:
        line = self._replies.readline()
        kind, rest = line[:1], line[1:-2]
        if kind == b":":
            return int(rest)
        if kind == b"+":
            return rest.decode()
        if kind == b"$":
            return None if rest == b"-1" else self._replies.read(int(rest) + 2)[:-2].decode()
        if kind in b"*>~" and line:
            return [self.reply() for _ in range(int(rest))]
        if kind == b"%":
            return [(self.reply(), self.reply()) for _ in range(int(rest))]
        if kind == b"_":
            return None
        raise ServerError(
            line.decode(errors="replace").strip() or "the server closed the connection"
        )

    def close(self) -> None:
        self._replies.close()
        self.socket.close()
