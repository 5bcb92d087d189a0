"""Compares the startup of `fencelock run` with `flock`, and times how early it stops a command.

bench/shell.py [ROUNDS]. The command loses its lock because the server becomes unreachable, and must
exit before the next grant. Half of the commands ignore SIGTERM, and are killed.
"""

from __future__ import annotations

import os
import select
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT / "scripts"))
from private_server import private_server  # noqa: E402

PROGRAM = str(ROOT / "target/release/fencelock")
CLOCK = ["date", "+%s%N"]
LOST_AT_A_TIME = 20


def time_startup(command: list[str]) -> float:
    """Returns the milliseconds from the launch until the wrapped command reads the clock."""
    begun = time.time_ns()
    return (int(subprocess.check_output(command)) - begun) / 1e6


class CuttableProxy:
    """A proxy to the server whose connections can be cut."""

    def __init__(self, port: int) -> None:
        self.server = port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        self.ends: list[socket.socket] = []
        threading.Thread(target=self._serve, daemon=True).start()

    def _serve(self) -> None:
        try:
            while True:
                client = self.listener.accept()[0]
                server = socket.create_connection(("127.0.0.1", self.server))
                self.ends += [client, server]
                for source, target in ((client, server), (server, client)):
                    threading.Thread(target=_copy, args=(source, target), daemon=True).start()
        except OSError:
            return

    def cut(self) -> None:
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()
        for end in self.ends:
            end.shutdown(socket.SHUT_RDWR)


def _copy(source: socket.socket, target: socket.socket) -> None:
    try:
        while data := source.recv(65536):
            target.sendall(data)
    except OSError:
        pass


def measure_exit_margins(port: int, turn: int) -> list[float]:
    """Loses several locks, and returns how many ms before the next grant each command exited."""
    link = CuttableProxy(port)
    found: list[float] = []

    def lose(number: int) -> None:
        name = f"lost-{turn}-{number}"
        ignore_sigterm = "trap '' TERM; " if number % 2 else ""
        run = [PROGRAM, "run", name, "--ttl", "2s"]
        body = ["--", "sh", "-c", f"{ignore_sigterm}echo $$; while :; do sleep 0.01; done"]
        holder = subprocess.Popen(
            [*run, "--url", f"redis://127.0.0.1:{link.port}", *body],
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )
        assert holder.stdout
        command = os.pidfd_open(int(holder.stdout.readline()))
        ready.wait()
        following = subprocess.Popen(
            [*run, "--url", f"redis://127.0.0.1:{port}", "--", *CLOCK], stdout=subprocess.PIPE
        )
        select.select([command], [], [])
        gone = time.time_ns()
        os.close(command)
        holder.wait()
        found.append((int(following.communicate()[0]) - gone) / 1e6)

    ready = threading.Barrier(LOST_AT_A_TIME, action=link.cut)
    threads = [threading.Thread(target=lose, args=(number,)) for number in range(LOST_AT_A_TIME)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return found


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 5
    with private_server("debug") as url, tempfile.TemporaryDirectory() as folder:
        environment = os.environ | {"FENCELOCK_URL": url}
        os.environ.update(environment)
        contenders = {
            "the command alone": CLOCK,
            "flock": ["flock", f"{folder}/x", *CLOCK],
            "fencelock run, a file": [PROGRAM, "run", "x", "--url", f"file:{folder}/locks", *CLOCK],
            "fencelock run, Redis": [PROGRAM, "run", "x", *CLOCK],
        }
        figures: dict[str, list[float]] = {name: [] for name in contenders}
        for _ in range(20 * rounds):
            for name, command in contenders.items():
                figures[name].append(time_startup(command))
        print("| from the start to the first instruction | median, ms |\n| --- | ---: |")
        for name, times in figures.items():
            print(f"| {name} | {statistics.median(times):.1f} |")
        port = int(url.rsplit(":", 1)[1].split("/")[0])
        gone = [margin for turn in range(rounds) for margin in measure_exit_margins(port, turn)]
    late = sum(margin < 0 for margin in gone)
    least, median = min(gone), statistics.median(gone)
    print(f"\n{len(gone)} lost locks: the command was gone {least:.0f} ms before the next grant")
    print(f"or sooner (median {median:.0f} ms); {late} times it was later than that grant")


if __name__ == "__main__":
    main()
