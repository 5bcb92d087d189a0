"""Private Redis servers on Unix sockets."""

import subprocess
from pathlib import Path

from shell import HANG_LIMIT, eventually, listens

PAUSE_SCRIPT = Path(__file__).parents[3] / "core/src/protocol/redis/lua/pause.lua"
"""The script that a server has once its first recovery pause is over."""


def ask(socket: Path, *words: str | bytes) -> str:
    """Runs redis-cli on a Unix socket, and returns its output."""
    command = ["redis-cli", "-s", str(socket), *words]
    done = subprocess.run(command, capture_output=True, check=True, timeout=HANG_LIMIT)
    return done.stdout.decode()


def skip_first_pause(socket: Path, *login: str) -> None:
    """Makes clients take a server for one whose first recovery pause is over."""
    ask(socket, *login, "SCRIPT", "LOAD", PAUSE_SCRIPT.read_bytes())


class Redis:
    """A Redis with a password, which a test can stop and start again."""

    def __init__(self, socket: Path) -> None:
        self.socket = socket
        self.url = f"unix://:sesame@{socket}"

    def begin(self, *, skips_pause: bool = True) -> None:
        """Starts an empty server."""
        self.socket.unlink(missing_ok=True)
        options = ["--port", "0", "--unixsocket", str(self.socket), "--requirepass", "sesame"]
        self.process = subprocess.Popen(["redis-server", *options], stdout=subprocess.DEVNULL)
        eventually(lambda: listens(self.socket), "the server listens")
        if skips_pause:
            skip_first_pause(self.socket, "-a", "sesame")

    def end(self) -> None:
        self.process.kill()
        self.process.wait()

    def ask(self, *words: str) -> str:
        return ask(self.socket, "-a", "sesame", *words)
