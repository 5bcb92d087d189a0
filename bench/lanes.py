"""Compares pairs and hand-overs in Rust with and without a connection of the caller's own (a lane).

Run bench/lanes.py after `cargo build --release -p fencelock-bench`.
"""

from __future__ import annotations

import statistics
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from harness import pinned
from harness.adapter_process import AdapterProcess
from harness.participant import time_hand_off
from harness.server import Server

PROGRAM = Path(__file__).parent.parent / "target" / "release" / "fencelock-bench"
ROUNDS = 40
PAUSE_S = 0.01
# The second server has room only for the harness and for two clients' shared connections.
OPTIONS = {"with a lane": [], "without": ["--maxclients", "3"]}

Clients = tuple[AdapterProcess, AdapterProcess]


def time_pairs(clients: Clients) -> list[int]:
    return [int(word) for word in clients[0].request("pair x 200")]


def time_hand_overs(clients: Clients) -> list[int]:
    clients[0].request("hold x")
    took = [time_hand_off("x", *order, PAUSE_S) for order in (clients, clients[::-1]) * 5]
    clients[0].request("free x")
    return took


def compare(name: str, measure: Callable[[Clients], list[int]], both: list[Clients]) -> None:
    rounds = [[statistics.median(measure(clients)) for clients in both] for _ in range(ROUNDS)]
    for column, label in enumerate(OPTIONS):
        micros = statistics.median(medians[column] for medians in rounds) / 1000
        ratio = statistics.median(medians[column] / medians[0] for medians in rounds)
        print(f"{name:10} {label:12} p50 {micros:6.1f} µs, {ratio:.2f} x")


def main() -> None:
    server_core, client_core = min(pinned.ALLOWED), max(pinned.ALLOWED)
    for mode in ("blocking", "async"):
        with ExitStack() as stack:
            both: list[Clients] = []
            for options in OPTIONS.values():
                server = Server("redis-server", server_core, options)
                stack.callback(server.stop)
                command = [str(PROGRAM), "--mode", mode, f"redis://127.0.0.1:{server.port}"]
                both.append(
                    (AdapterProcess(command, client_core), AdapterProcess(command, client_core))
                )
                for client in both[-1]:
                    stack.callback(client.stop)
            print(mode)
            compare("pair", time_pairs, both)
            compare("hand-over", time_hand_overs, both)


if __name__ == "__main__":
    main()
