"""M6: one client renews many leases. Each load runs once, as a turn already averages over time."""

import math
import random
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from harness.figures import row, table_header
from harness.measure import Measure, Results, RoundLimits
from harness.participant import Participant
from harness.server import Server
from harness.warming import warm_up

LIMIT_S = 300.0
# The adapter holds its leases this much longer, so that the counters are read before the release.
MARGIN_S = 0.5
# The server frees a connection's buffers after 2 s of idleness.
SETTLE_S = 3.0


@dataclass(frozen=True)
class Load:
    """A number of leases and their TTL. fencelock renews each at every third of the TTL."""

    leases: int
    ttl_s: float

    def time_s(self, least_s: float) -> float:
        """Returns a time of whole renewal periods, long enough for unrenewed leases to expire."""
        third = self.ttl_s / 3
        return max(3, math.ceil(least_s / third)) * third


@dataclass(frozen=True)
class RenewalResult:
    leases: int
    ttl_s: float
    lost: int
    connections: int
    acquired_in_s: float
    client_us: float
    """CPU time per lease and second."""
    server_us: float
    client_bytes: float
    """Memory per lease."""
    server_bytes: float
    script_calls_per_s: float
    extensions_per_s: float


class Renewal(Measure[list[RenewalResult]]):
    key = "m6"
    name = "leases being renewed by one client"
    operation = "keep"
    minutes = 5
    processes = 0

    def __init__(self, loads: Sequence[Load], least_s: float, server: Server) -> None:
        super().__init__()
        self._loads = loads
        self._least_s = least_s
        self._server = server

    def run(
        self,
        participants: Sequence[Participant],
        rounds: RoundLimits,
        seconds: float,
        rng: random.Random,
    ) -> None:
        time.sleep(SETTLE_S)
        super().run(participants, RoundLimits(1, 1), seconds, rng)

    def is_eligible(self, participant: Participant) -> bool:
        return super().is_eligible(participant) and participant.contender.backend == "redis"

    def turn(self, participant: Participant) -> list[RenewalResult]:
        kept: list[RenewalResult] = []
        most = int(participant.first.features.get("leases", sys.maxsize))
        for load in self._loads:
            kept.append(self._keep(participant, replace(load, leases=min(load.leases, most))))
            # A contender that loses leases would lose more under a larger load.
            if kept[-1].lost or load.leases >= most:
                break
        return kept

    def _keep(self, participant: Participant, load: Load) -> RenewalResult:
        server, time_s = self._server, load.time_s(self._least_s)
        # Keys of earlier measures would otherwise expire during this one, and skew the memory.
        server.flush_all()
        # Other contenders may close idle connections meanwhile, so their memory is left out.
        others = server.connection_bytes().keys()
        # A fresh process, so that its memory holds nothing from earlier measures.
        child = participant.start(LIMIT_S)
        try:
            lock = f"{participant.lock}:kept"
            warm_up(participant, self.operation, children=[child])
            child.request(f"pair {lock} 100")
            resident, used = child.resident_bytes(), server.memory_bytes_without(others)
            begun = time.monotonic()
            ms = round((time_s + MARGIN_S) * 1000)
            child.send(f"keep {lock} {load.leases} {round(load.ttl_s * 1000)} {ms}")
            child.read_reply("keeping")
            before, busy, start = server.counts(), server.cpu_seconds(), time.monotonic()
            time.sleep(time_s)
            counts, took = server.counts().since(before), time.monotonic() - start
            busy = server.cpu_seconds() - busy
            resident = child.resident_bytes() - resident
            used = server.memory_bytes_without(others) - used
            connections = child.connections_to(server.port)
            wall, own, lost = map(int, child.read_reply())
        finally:
            child.stop()
        return RenewalResult(
            load.leases,
            load.ttl_s,
            lost,
            connections,
            acquired_in_s=round(start - begun, 2),
            client_us=own / wall * 1e6 / load.leases,
            server_us=busy / took * 1e6 / load.leases,
            client_bytes=resident / load.leases,
            server_bytes=used / load.leases,
            script_calls_per_s=counts.scripts() / took,
            extensions_per_s=counts.calls.get("pexpire", 0) / took,
        )

    def figures(self) -> dict[str, dict[str, Any]]:
        return {
            name: {str(kept.leases): asdict(kept) for kept in turns[0]}
            for name, turns in self.turns.items()
        }

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = table_header(
            "contender", "leases", "TTL s", "client µs per lease and s",
            "server µs per lease and s", "client bytes per lease", "server bytes per lease",
            "connections", "script calls per s", "lost",
        )  # fmt: skip
        sizes = {int(size) for loads in figures.values() for size in loads if size.isdecimal()}
        for size in sorted(sizes):
            for name, loads in figures.items():
                kept = loads.get(str(size))
                if kept:
                    cells = [
                        name,
                        f"{size:,}",
                        f"{kept['ttl_s']:g}",
                        f"{kept['client_us']:.2f}",
                        f"{kept['server_us']:.2f}",
                        f"{kept['client_bytes']:.0f}",
                        f"{kept['server_bytes']:.0f}",
                        str(kept["connections"]),
                        f"{kept['script_calls_per_s']:.0f}",
                        str(kept["lost"]),
                    ]
                    lines.append(row(*cells))
        return lines
