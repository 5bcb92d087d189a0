"""A proxy that delays each byte between the clients and the server, like a network."""

import subprocess
import sys

from harness import pinned
from harness.contenders import BENCH, CC, OUT
from harness.server import Server


class Proxy:
    """Its initial delay is 0. It spins while bytes are in flight, so it needs `core` for itself."""

    def __init__(self, server: Server, core: int) -> None:
        program = OUT / "delay"
        OUT.mkdir(exist_ok=True)
        subprocess.run([*CC, BENCH / "harness/delay.c", "-o", program], check=True)
        self._process = pinned.start([str(program), str(server.port)], core, sys.stderr.fileno())
        assert self._process.stdout
        self.url = f"redis://127.0.0.1:{int(self._process.stdout.readline())}"

    def set_round_trip(self, ms: float) -> None:
        assert self._process.stdin
        assert self._process.stdout
        self._process.stdin.write(b"%d\n" % round(ms * 1000))
        self._process.stdin.flush()
        self._process.stdout.readline()

    def stop(self) -> None:
        self._process.communicate()
