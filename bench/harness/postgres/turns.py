"""One turn of one contender in each measure on PostgreSQL. Times are in ns."""

import random
import time
from collections.abc import Sequence
from dataclasses import dataclass

from harness import sections
from harness.adapter_process import AdapterProcess, ContenderError
from harness.participant import Participant, time_hand_offs
from harness.postgres.server import Postgres

PAIRS, WAITERS, PROCESSES = 50, 200, 20
GAP_US = 4_000
# An adapter reads the clock before its request leaves, so closer requests have no known order.
SLACK_NS = 10_000_000
TTL_S = 10


def pairs(participant: Participant) -> list[int]:
    participant.first.request(f"pair {participant.lock} 10")
    return [int(word) for word in participant.first.request(f"pair {participant.lock} {PAIRS}")]


def hand_offs(participant: Participant) -> list[int]:
    """Returns the times from a release to the return of acquire in another process."""
    poll_s = int(participant.first.features["poll_ms"]) / 1000
    # Spread the releases evenly over a polling waiter's period.
    turns = range(4 if poll_s else 10)
    pauses_s = [random.uniform(0.005, 0.03) + random.uniform(0, poll_s) for _ in turns]
    return time_hand_offs(participant, pauses_s)


@dataclass(frozen=True)
class DrainResult:
    hand_off: float
    overtaken: int
    """The number of waiters that acquired after a waiter that had arrived later."""


def _connections(participant: Participant, children: Sequence[AdapterProcess], count: int) -> None:
    if participant.supports("connections"):
        for child in children:
            child.request(f"connections {participant.lock} {count}")


def drain(participant: Participant, processes: int) -> DrainResult:
    """Queues waiters from the processes in rotation, then releases and times the hand-offs."""
    holder, *children = participant.children[: processes + 1]
    each = WAITERS // processes
    _connections(participant, children, each)
    holder.request(f"hold {participant.lock}")
    for child in children:
        child.send(f"trickle {participant.lock} {each} {GAP_US * processes}")
        time.sleep(GAP_US / 1e6)
    for child in children:
        child.read_reply("waiting")
    time.sleep(0.1)
    released = int(holder.request(f"free {participant.lock}")[0])
    served = sorted(section for child in children for section in sections.parse(child.read_reply()))
    # The server has no room for the connections of two such contenders.
    _connections(participant, children, 1)
    if len(served) != WAITERS or served[0].acquired < released or sections.overlaps(served):
        raise ContenderError("a waiter was not served, or two held the lock at once")
    overtaken = sum(
        any(before.requested > section.requested + SLACK_NS for before in served[:place])
        for place, section in enumerate(served)
    )
    return DrainResult((served[-1].acquired - released) / WAITERS, overtaken)


@dataclass(frozen=True)
class RenewalResult:
    server: float
    """The share of a core that the server used."""
    client: float
    lost: int


def renew(participant: Participant, server: Postgres, leases: int, end: float) -> RenewalResult:
    """Measures three renewals per lease. That outlasts the TTL, so unrenewed leases are lost."""
    request = "hoard" if participant.supports("hoard") else "keep"
    to_acquire_s = end - time.monotonic() - TTL_S - 1
    if to_acquire_s < 1:
        raise ContenderError("the run has no time left")
    child = participant.start()
    try:
        ttl_ms = TTL_S * 1000
        child.send(f"{request} {participant.lock}:{leases} {leases} {ttl_ms} {ttl_ms + 200}")
        child.read_reply("keeping", limit_s=to_acquire_s)
        start, before = time.monotonic(), server.cpu_seconds()
        time.sleep(TTL_S)
        share = (server.cpu_seconds() - before) / (time.monotonic() - start)
        wall, busy, lost = map(int, child.read_reply())
        return RenewalResult(share, busy / wall, lost)
    finally:
        child.kill()
        child.stop()
