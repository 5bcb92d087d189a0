"""Compares fencelock with kazoo and Curator on one ZooKeeper: bench/zookeeper.py [ROUNDS].

The server is on one core, the clients on another. It writes to the disk as it does by default.
"""

import statistics
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import replace

from harness.contenders import DISK_WARM_PAIRS, build, java, python, rust
from harness.participant import Participant, start_participant, time_hand_offs
from harness.stores import start_zookeeper
from harness.warming import warm_up

SERVER_CORE, CLIENT_CORE = 0, 1
PAIRS, HANDOFFS, WAITERS = 100, 10, 200

CONTENDERS = [
    rust("blocking", "fencelock, Rust"),
    python("fencelock-python", "fencelock, Python", "fencelock_py.py"),
    replace(java("curator", "Curator's InterProcessMutex", "Serve"), warm_pairs=DISK_WARM_PAIRS),
    python("kazoo", "kazoo's Lock", "kazoo_py.py"),
]


def pair(participant: Participant) -> float:
    """Returns the median time of an uncontended acquire and release, in ms."""
    participant.first.request(f"pair {participant.lock} 20")
    nanos = [int(word) for word in participant.first.request(f"pair {participant.lock} {PAIRS}")]
    return statistics.median(nanos) / 1e6


def hand_off(participant: Participant) -> float:
    """Returns the median time from a release to the acquire in another process, in ms."""
    return statistics.median(time_hand_offs(participant, [0.02] * HANDOFFS)) / 1e6


def crowd(participant: Participant) -> float:
    """Returns the ms from a release until the last of 200 waiters has had the lock."""
    participant.second.request(f"hold {participant.lock}")
    participant.first.send(f"crowd {participant.lock} {WAITERS}")
    participant.first.read_reply("waiting")
    time.sleep(1.5)
    released = int(participant.second.request(f"free {participant.lock}")[0])
    acquired = [int(word) for word in participant.first.read_reply()[1::3]]
    assert len(acquired) == WAITERS and min(acquired) > released
    return (max(acquired) - released) / 1e6


def killed(participant: Participant) -> float:
    """Returns the ms from killing the holder until the next waiter has the lock."""
    participant.second.request(f"hold {participant.lock}")
    participant.first.send(f"wait {participant.lock}")
    participant.first.read_reply("waiting")
    time.sleep(0.5)
    begun = time.monotonic_ns()
    participant.second.kill()
    took = (int(participant.first.read_reply()[0]) - begun) / 1e6
    participant.restart()
    return took


MEASURES: dict[str, tuple[Callable[[Participant], float], int]] = {
    "pair": (pair, 1),
    "hand-off": (hand_off, 1),
    f"{WAITERS} waiters": (crowd, 1),
    # Each turn takes ten seconds, so this runs a quarter of the rounds.
    "killed holder": (killed, 4),
}


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 12
    failed = build(CONTENDERS)
    with ExitStack() as stack:
        url = start_zookeeper(stack, SERVER_CORE).url
        participants = [
            start_participant(contender, url, CLIENT_CORE)
            for contender in CONTENDERS
            if contender.name not in failed
        ]
        for participant in participants:
            warm_up(participant, "handoff", "crowd")
        print("median ms       ", *(f"{participant.name:>24}" for participant in participants))
        for name, (measure, share) in MEASURES.items():
            # Contenders take turns, so that noise affects all alike.
            turns: list[list[float]] = [
                [measure(participant) for participant in participants]
                for _ in range(max(1, rounds // share))
            ]
            medians = (statistics.median(own) for own in zip(*turns, strict=True))
            print(f"{name:16}", *(f"{median:24.2f}" for median in medians), flush=True)
        for participant in participants:
            participant.shrink(0)
    if failed:
        sys.exit("\n".join(f"not measured: {name}: {why}" for name, why in failed.items()))


if __name__ == "__main__":
    main()
