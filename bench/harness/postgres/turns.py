"""One turn of one contender in each measure on PostgreSQL. Times are in ns."""

from __future__ import annotations

import random
import time
from collections.abc import Sequence
from dataclasses import dataclass

from harness import sections
from harness.child import Child, Failed
from harness.entrant import Entrant
from harness.postgres.server import Postgres

PAIRS, WAITERS, PROCESSES = 50, 200, 20
GAP_US = 4_000
# An adapter reads the clock before its request leaves, so closer requests have no known order.
SLACK_NS = 10_000_000
TTL_S = 10


def pairs(entrant: Entrant) -> list[int]:
    entrant.one.ask(f"pair {entrant.lock} 10")
    return [int(word) for word in entrant.one.ask(f"pair {entrant.lock} {PAIRS}")]


def hand_offs(entrant: Entrant) -> list[int]:
    """From the call of release to the return of acquire in another process."""
    poll_s = int(entrant.one.features["poll_ms"]) / 1000
    took = []
    holder, waiter = entrant.one, entrant.other
    holder.ask(f"hold {entrant.lock}")
    for _ in range(4 if poll_s else 10):
        waiter.send(f"wait {entrant.lock}")
        waiter.answer("waiting")
        # The release meets all moments of a poller's period alike.
        time.sleep(random.uniform(0.005, 0.03) + random.uniform(0, poll_s))
        released = int(holder.ask(f"free {entrant.lock}")[0])
        took.append(int(waiter.answer()[0]) - released)
        holder, waiter = waiter, holder
    holder.ask(f"free {entrant.lock}")
    if min(took) < 0:
        raise Failed("an acquire returned before the release began")
    return took


@dataclass(frozen=True)
class Drained:
    hand_off: float
    overtaken: int
    """So many waiters acquired after one that had asked later."""


def _connections(entrant: Entrant, children: Sequence[Child], count: int) -> None:
    if entrant.can("connections"):
        for child in children:
            child.ask(f"connections {entrant.lock} {count}")


def drain(entrant: Entrant, processes: int) -> Drained:
    """The first process holds the lock until the others' waiters have all asked, by turns."""
    holder, *children = entrant.children[: processes + 1]
    each = WAITERS // processes
    _connections(entrant, children, each)
    holder.ask(f"hold {entrant.lock}")
    for child in children:
        child.send(f"trickle {entrant.lock} {each} {GAP_US * processes}")
        time.sleep(GAP_US / 1e6)
    for child in children:
        child.answer("waiting")
    time.sleep(0.1)
    released = int(holder.ask(f"free {entrant.lock}")[0])
    served = sorted(section for child in children for section in sections.parse(child.answer()))
    # The server has no room for the connections of two such contenders.
    _connections(entrant, children, 1)
    if len(served) != WAITERS or served[0].acquired < released or sections.overlaps(served):
        raise Failed("a waiter was not served, or two held the lock at once")
    overtaken = sum(
        any(before.requested > section.requested + SLACK_NS for before in served[:place])
        for place, section in enumerate(served)
    )
    return Drained((served[-1].acquired - released) / WAITERS, overtaken)


@dataclass(frozen=True)
class Renewed:
    server: float
    """The share of a core that it used."""
    client: float
    lost: int


def renew(entrant: Entrant, server: Postgres, leases: int, end: float) -> Renewed:
    """Three renewals of each lease. It takes longer than a TTL, so one without them is lost."""
    request = "hoard" if entrant.can("hoard") else "keep"
    to_acquire_s = end - time.monotonic() - TTL_S - 1
    if to_acquire_s < 1:
        raise Failed("the run has no time left")
    child = entrant.start()
    try:
        ttl_ms = TTL_S * 1000
        child.send(f"{request} {entrant.lock}:{leases} {leases} {ttl_ms} {ttl_ms + 200}")
        child.answer("keeping", limit_s=to_acquire_s)
        start, before = time.monotonic(), server.processor_s()
        time.sleep(TTL_S)
        share = (server.processor_s() - before) / (time.monotonic() - start)
        wall, busy, lost = map(int, child.answer())
        return Renewed(share, busy / wall, lost)
    finally:
        child.kill()
        child.stop()
