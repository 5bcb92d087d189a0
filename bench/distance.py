#!/usr/bin/env python3
"""Measures a critical section over a delayed network, in round trips.

A proxy delays each byte, and has a core for itself. The server and the clients share another one.
The unit is `trip`: one GET through the same proxy, in the same round.
"""

from __future__ import annotations

import argparse
import os
import random
import statistics
import sys
from contextlib import ExitStack

from harness import pinned
from harness.contenders import CONTENDERS, TRIP, build, find_missing_toolchains
from harness.figures import row, table_header
from harness.measures.pair import samples
from harness.participant import Participant
from harness.proxy import Proxy
from harness.server import Server
from harness.warming import warm_up

PEERS = ("floor", "rslock", "redis-py", "redis-semaphore", "redislock", "redis-rb")
DEFAULT_CONTENDERS = [
    c.name for c in CONTENDERS if (c.is_fencelock and c.backend == "redis") or c.name in PEERS
]
Row = tuple[str, str]
"""A contender's name, and the request that is timed: `pair` or `scope`."""


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add(
        "--only",
        type=lambda text: text.split(","),
        default=DEFAULT_CONTENDERS,
        help=",".join(DEFAULT_CONTENDERS),
    )
    add("--ms", type=float, nargs="+", default=[0.2, 0.5, 1.0], help="delay per round trip")
    add("--rounds", type=int, default=15)
    add("--sections", type=int, default=50, help="per turn")
    args = parser.parse_args()
    if unknown := set(args.only) - {c.name for c in CONTENDERS}:
        parser.error(f"no such contender: {', '.join(sorted(unknown))}")
    if len(pinned.ALLOWED) < 2:
        parser.error("the proxy needs a core of its own, and this process has only one")
    return args


def measure(participants: list[Participant], args: argparse.Namespace) -> dict[Row, list[float]]:
    """Returns the median time of a section in each round, in ns."""
    turns = [
        (one, operation)
        for one in participants
        for operation in ("pair", "scope")
        if one.supports(operation)
    ]
    medians: dict[Row, list[float]] = {(one.name, request): [] for one, request in turns}
    for _ in range(args.rounds):
        for participant, request in random.sample(turns, len(turns)):
            times = samples(participant, request, args.sections)
            medians[participant.name, request].append(statistics.median(times))
    return medians


def cell(medians: dict[Row, list[float]], row_key: Row) -> str:
    own, trips = medians[row_key], medians[TRIP, "pair"]
    ratio = statistics.median(time / trip for time, trip in zip(own, trips, strict=True))
    return f"{ratio:.2f} ({statistics.median(own) / 1000:.0f} µs)"


def main() -> int:
    args = parse_arguments()
    contenders = [c for c in CONTENDERS if c.name in (TRIP, *args.only)]
    absent = find_missing_toolchains(contenders)
    failed = absent | build([c for c in contenders if c.name not in absent])
    contenders = [c for c in contenders if c.name not in failed]
    os.sched_setaffinity(0, {max(pinned.ALLOWED)})
    columns = []
    with ExitStack() as stack:
        server = Server("redis-server", max(pinned.ALLOWED))
        stack.callback(server.stop)
        proxy = Proxy(server, min(pinned.ALLOWED))
        stack.callback(proxy.stop)
        core = max(pinned.ALLOWED)
        participants = [Participant(c, [*c.command, proxy.url], core, []) for c in contenders]
        # A warm-up has thousands of round trips, so it comes before the delay.
        for participant in participants:
            stack.callback(participant.shrink, 0)
            participant.grow(1)
            warm_up(participant, "pair", "scope")
        for ms in args.ms:
            proxy.set_round_trip(ms)
            columns.append(measure(participants, args))
    print(*table_header("round trips", *(f"{ms:g} ms" for ms in args.ms)), sep="\n")
    for name, request in columns[0]:
        title = name if request == "pair" else f"{name}, scope without confirmation"
        print(row(title, *(cell(column, (name, request)) for column in columns)))
    for name, reason in failed.items():
        print(f"Not measured: {name}: {reason}")
    return 1 if failed.keys() - absent.keys() else 0


if __name__ == "__main__":
    sys.exit(main())
