"""Redis servers for tests under wine, which can't start a Linux program and wait for it.

This file runs as a program on the Linux side. It prints a port, and starts a Redis for each
connection to that port. A Redis is killed when its connection ends, and this program exits when its
input does.
"""

import json
import os
import select
import socket
import socketserver
import subprocess
import sys
import tempfile
import threading

PORT = os.environ.get("FENCELOCK_WINE_SERVERS")
"""The port of this program, if the tests run under wine."""


class Remote:
    """A server on the Linux side, with the few methods of `Popen` that tests use."""

    def __init__(self, arguments: list[str]) -> None:
        self.connection = socket.create_connection(("127.0.0.1", int(PORT or 0)))
        self.connection.sendall(json.dumps(arguments).encode() + b"\n")

    def poll(self) -> int | None:
        ended = self.connection.fileno() < 0 or select.select([self.connection], [], [], 0)[0]
        return 1 if ended else None

    def kill(self) -> None:
        if self.poll() is None:
            self.connection.shutdown(socket.SHUT_WR)

    def wait(self) -> None:
        if self.connection.fileno() >= 0:
            self.connection.recv(1)
            self.connection.close()


def to_linux_path(argument: str) -> str:
    """Translates a Windows path to the Linux side's. Other arguments are returned unchanged."""
    if argument[1:3] != ":\\":
        return argument
    drive = f"{os.environ['WINEPREFIX']}/dosdevices/{argument[:2].lower()}"
    return drive + argument[2:].replace("\\", "/")


class StartServerHandler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        arguments = map(to_linux_path, json.loads(self.rfile.readline()))
        with tempfile.TemporaryDirectory(prefix="fencelock-test-") as folder:
            command = ["redis-server", *arguments]
            with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as server:
                try:
                    self.rfile.read()
                finally:
                    server.kill()


if __name__ == "__main__":
    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), StartServerHandler) as starter:
        print(starter.server_address[1], flush=True)
        threading.Thread(target=starter.serve_forever).start()
        sys.stdin.read()
        starter.shutdown()
