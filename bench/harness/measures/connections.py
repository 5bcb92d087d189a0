"""M13: the connections that one client has open, with one caller and with many."""

import random
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

from harness.figures import row, table_header
from harness.measure import Measure, Results, RoundLimits
from harness.measures.waiters import PAUSE_S
from harness.participant import Participant, new_prefix
from harness.server import Server

PAIRS, WAITERS = 500, 100
COLUMNS = ("one caller", f"{WAITERS} waiters")


class OpenConnections(NamedTuple):
    one_caller: int
    many_waiters: int


class Connections(Measure[OpenConnections]):
    key = "m13"
    name = "the connections of one client"
    operation = "fresh"
    minutes = 0.4
    processes = 0

    def __init__(self, server: Server) -> None:
        super().__init__()
        self._port = server.port

    def is_eligible(self, participant: Participant) -> bool:
        can_wait = participant.supports("crowd") or participant.supports("trickle")
        is_on_redis = participant.contender.backend == "redis"
        return can_wait and is_on_redis and super().is_eligible(participant)

    def run(
        self,
        participants: Sequence[Participant],
        rounds: RoundLimits,
        seconds: float,
        rng: random.Random,
    ) -> None:
        super().run(participants, RoundLimits(1, 1), seconds, rng)

    def turn(self, participant: Participant) -> OpenConnections:
        lock = new_prefix()
        # A new process, as a pool keeps the connections that earlier measures have opened.
        child = participant.start()
        try:
            child.request(f"fresh {new_prefix()} {PAIRS}")
            one_caller = child.connections_to(self._port)
            participant.first.request(f"hold {lock}")
            has_crowd = participant.supports("crowd")
            child.send(f"crowd {lock} {WAITERS}" if has_crowd else f"trickle {lock} {WAITERS} 0")
            child.read_reply("waiting")
            time.sleep(PAUSE_S)
            many_waiters = child.connections_to(self._port)
        finally:
            # Waiters that poll would take seconds to finish.
            child.kill()
            child.stop()
        participant.first.request(f"free {lock}")
        return OpenConnections(one_caller, many_waiters)

    def figures(self) -> dict[str, dict[str, Any]]:
        return {name: turns[0]._asdict() for name, turns in self.turns.items()}

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = table_header("contender", *COLUMNS)
        for name, result in figures.items():
            lines.append(row(name, str(result["one_caller"]), str(result["many_waiters"])))
        return lines
