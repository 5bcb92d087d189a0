"""Compares a cluster of three with one server, for several locks: bench/cluster.py [ROUNDS].

All servers share one core. The clients run on another, except for the uncontended pair.
"""

from __future__ import annotations

import statistics
import sys
from collections.abc import Callable
from contextlib import ExitStack

from cluster_messages import form_cluster, start
from harness.connection import Connection
from harness.contenders import CONTENDERS, build
from harness.figures import row, table_header
from harness.participant import Participant, new_prefix, start_participant, time_hand_offs
from harness.server import Server
from harness.warming import warm_up

SERVER_CORE, CLIENT_CORE = 0, 1
SHARDS = 3
PAIRS, HANDOFFS, LOCKS, SECTIONS = 300, 20, 1000, 4
NAMES = [
    "fencelock-rust-blocking",
    "fencelock-rust-async",
    "fencelock-python",
    "fencelock-aio",
    "fencelock-node",
    "redsync",
    "redisson",
]


def pair(participant: Participant) -> float:
    """Returns the median time of an uncontended acquire and release, in µs."""
    participant.pin_to(SERVER_CORE)
    participant.first.request(f"pair {participant.lock} 50")
    nanos = [int(word) for word in participant.first.request(f"pair {participant.lock} {PAIRS}")]
    participant.pin_to(CLIENT_CORE)
    return statistics.median(nanos) / 1e3


def hand_off(participant: Participant) -> float:
    """Returns the median time from a release to the acquire in another process, in µs."""
    period_s = int(participant.second.features["poll_ms"]) / 1000
    # Spread the releases evenly over a polling waiter's period.
    pauses_s = [0.01 + period_s * turn / HANDOFFS for turn in range(HANDOFFS)]
    return statistics.median(time_hand_offs(participant, pauses_s)) / 1e3


def flight(participant: Participant) -> float:
    """Returns the pairs per second of one process that uses 1,000 locks at once."""
    participant.first.request(f"flight {new_prefix()} {LOCKS} 1")
    took = int(participant.first.request(f"flight {new_prefix()} {LOCKS} {SECTIONS}")[0])
    return LOCKS * SECTIONS * 1e9 / took


MEASURES: dict[str, tuple[str, Callable[[Participant], float]]] = {
    "M1, a pair, µs": ("pair", pair),
    "M2, a hand-off, µs": ("handoff", hand_off),
    "M4, 1,000 in flight, pairs per s": ("flight", flight),
}


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 9
    selected = [contender for contender in CONTENDERS if contender.name in NAMES]
    failed = build(selected)
    with ExitStack() as stack:
        alone = Server("redis-server", SERVER_CORE)
        stack.callback(alone.stop)
        nodes, wires = [], []
        for _ in range(SHARDS):
            nodes.append(start("redis-server", SERVER_CORE))
            stack.callback(nodes[-1].stop)
            wires.append(Connection(nodes[-1].port))
            stack.callback(wires[-1].close)
        form_cluster(nodes, wires)
        cluster = nodes[0].url.replace("redis:", "redis+cluster:")
        entered = []
        for contender in selected:
            if contender.name not in failed:
                pairs = [
                    start_participant(contender, url, CLIENT_CORE) for url in (alone.url, cluster)
                ]
                entered.append(pairs)
                for participant in pairs:
                    stack.callback(participant.shrink, 0)
                    warm_up(participant, *(operation for operation, _ in MEASURES.values()))
        for description, (operation, measure) in MEASURES.items():
            takes = [both for both in entered if both[0].supports(operation)]
            # Contenders take turns, so that noise affects all alike.
            turns = [[[measure(one) for one in both] for both in takes] for _ in range(rounds)]
            print("\n".join(table_header(description, "one server", "a cluster of three", "ratio")))
            for both, own in zip(takes, zip(*turns, strict=True), strict=True):
                medians = [statistics.median(turn[where] for turn in own) for where in (0, 1)]
                ratio = statistics.median(turn[1] / turn[0] for turn in own)
                cells = [f"{median:,.0f}" for median in medians]
                print(row(both[0].name, *cells, f"{ratio:.2f}"), flush=True)
            print()
    if failed:
        sys.exit("\n".join(f"not measured: {name}: {why}" for name, why in failed.items()))


if __name__ == "__main__":
    main()
