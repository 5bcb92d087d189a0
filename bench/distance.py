#!/usr/bin/env python3
"""A critical section with a network between client and server, in round trips.

A proxy delays each byte, and has a core for itself. The server and the clients share another one.
The unit is `trip`: one GET through the same proxy, in the same round.
"""

from __future__ import annotations

import argparse
import os
import random
import statistics
import subprocess
import sys
from contextlib import ExitStack

from harness import pinned
from harness.contenders import BENCH, CC, CONTENDERS, OUT, TRIP, build, not_installed
from harness.entrant import Entrant
from harness.figures import head, row
from harness.measures.pair import samples
from harness.server import Server

PEERS = ("floor", "rslock", "redis-py", "redis-semaphore", "redislock", "redis-rb")
USUAL = [c.name for c in CONTENDERS if (c.kind == "ours" and not c.local) or c.name in PEERS]
Row = tuple[str, str]
"""A contender's name, and what it is asked for: pairs or scopes."""


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--only", type=lambda text: text.split(","), default=USUAL, help=",".join(USUAL))
    add("--ms", type=float, nargs="+", default=[0.2, 0.5, 1.0], help="what a round trip gains")
    add("--rounds", type=int, default=15)
    add("--sections", type=int, default=50, help="per turn")
    chosen = parser.parse_args()
    if unknown := set(chosen.only) - {c.name for c in CONTENDERS}:
        parser.error(f"no such contender: {', '.join(sorted(unknown))}")
    if len(pinned.ALLOWED) < 2:
        parser.error("the proxy needs a core of its own, and this process has only one")
    return chosen


class Proxy:
    """The network between the clients and the server. It adds no time at first."""

    def __init__(self, server: Server) -> None:
        command = [str(OUT / "delay"), str(server.port)]
        self._process = pinned.start(command, min(pinned.ALLOWED), sys.stderr.fileno())
        assert self._process.stdout
        self.url = f"redis://127.0.0.1:{int(self._process.stdout.readline())}"

    def set_delay(self, ms: float) -> None:
        assert self._process.stdin
        assert self._process.stdout
        self._process.stdin.write(b"%d\n" % round(ms * 1000))
        self._process.stdin.flush()
        self._process.stdout.readline()

    def stop(self) -> None:
        self._process.communicate()


def measure(entrants: list[Entrant], chosen: argparse.Namespace) -> dict[Row, list[float]]:
    """The median time of a section in each round, in ns."""
    turns = [(one, what) for one in entrants for what in ("pair", "scope") if one.can(what)]
    medians: dict[Row, list[float]] = {(one.name, request): [] for one, request in turns}
    for _ in range(chosen.rounds):
        for entrant, request in random.sample(turns, len(turns)):
            times = samples(entrant, request, chosen.sections)
            medians[entrant.name, request].append(statistics.median(times))
    return medians


def cell(medians: dict[Row, list[float]], of: Row) -> str:
    own, trips = medians[of], medians[TRIP, "pair"]
    ratio = statistics.median(time / trip for time, trip in zip(own, trips, strict=True))
    return f"{ratio:.2f} ({statistics.median(own) / 1000:.0f} µs)"


def main() -> int:
    chosen = arguments()
    contenders = [c for c in CONTENDERS if c.name in (TRIP, *chosen.only)]
    absent = not_installed(contenders)
    failed = absent | build([c for c in contenders if c.name not in absent])
    subprocess.run([*CC, str(BENCH / "harness/delay.c"), "-o", str(OUT / "delay")], check=True)
    contenders = [c for c in contenders if c.name not in failed]
    os.sched_setaffinity(0, {max(pinned.ALLOWED)})
    columns = []
    with ExitStack() as stack:
        server = Server("redis-server", max(pinned.ALLOWED))
        stack.callback(server.stop)
        proxy = Proxy(server)
        stack.callback(proxy.stop)
        core = max(pinned.ALLOWED)
        entrants = [Entrant(c, [*c.command, proxy.url], core, []) for c in contenders]
        # A warm-up has thousands of round trips, so it comes before the delay.
        for entrant in entrants:
            stack.callback(entrant.shrink, 0)
            entrant.grow(1)
        for ms in chosen.ms:
            proxy.set_delay(ms)
            columns.append(measure(entrants, chosen))
    print(*head("round trips", *(f"{ms:g} ms" for ms in chosen.ms)), sep="\n")
    for name, request in columns[0]:
        title = name if request == "pair" else f"{name}, scope without confirmation"
        print(row(title, *(cell(column, (name, request)) for column in columns)))
    for name, reason in failed.items():
        print(f"Not measured: {name}: {reason}")
    return 1 if failed.keys() - absent.keys() else 0


if __name__ == "__main__":
    sys.exit(main())
