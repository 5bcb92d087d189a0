"""M7: memory and descriptors of one process after very many cycles of acquire and release."""

import random
import time
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from typing import Any

from harness.adapter_process import AdapterProcess
from harness.figures import row, table_header
from harness.measure import Measure, Results, RoundLimits
from harness.participant import Participant
from harness.warming import warm_up

# Limits of a turn's duration. The figures depend on the number of cycles, not on the time.
MIN_TURN_S, MAX_TURN_S = 1.0, 30.0
BATCH_S = 0.25


@dataclass(frozen=True)
class Reading:
    cycles: int
    resident_bytes: int
    descriptors: int


@dataclass(frozen=True)
class Growth:
    """Readings after a tenth of the cycles, when the process is warm, and at the end."""

    early: Reading
    late: Reading

    @property
    def bytes_per_cycle(self) -> float:
        grown = self.late.resident_bytes - self.early.resident_bytes
        return grown / (self.late.cycles - self.early.cycles)


class Cycles(Measure[Growth]):
    key = "m7"
    name = "memory and descriptors after many cycles"
    operation = "cycle"
    minutes = 1
    processes = 0
    # Sharing the server's core fits more cycles into the time.
    shares_server_core = True

    def __init__(self, cycles: int | None) -> None:
        super().__init__()
        self._cycles = cycles
        self._seconds = MAX_TURN_S

    def run(
        self,
        participants: Sequence[Participant],
        rounds: RoundLimits,
        seconds: float,
        rng: random.Random,
    ) -> None:
        eligible = sum(self.is_eligible(participant) for participant in participants)
        self._seconds = min(MAX_TURN_S, max(MIN_TURN_S, seconds / max(1, eligible)))
        super().run(participants, RoundLimits(1, 1), seconds, rng)

    def turn(self, participant: Participant) -> Growth:
        child = participant.start()
        try:
            warm_up(participant, self.operation, children=[child])
            return self._watch(child, participant.lock)
        finally:
            child.stop()

    def _watch(self, child: AdapterProcess, lock: str) -> Growth:
        begun, done, batch = time.monotonic(), 0, 20
        early = None
        while True:
            if self._cycles:
                batch = min(batch, max(1, self._cycles // 10), self._cycles - done)
            nanos = int(child.request(f"cycle {lock} {batch}")[0])
            done += batch
            batch = max(1, round(batch * BATCH_S * 1e9 / nanos))
            share = (time.monotonic() - begun) / self._seconds
            if self._cycles:
                share = done / self._cycles
            if share >= 0.1:
                reading = Reading(done, child.resident_bytes(), child.descriptors())
                if early is None:
                    early = reading
                elif share >= 1:
                    return Growth(early, reading)

    def figures(self) -> dict[str, dict[str, Any]]:
        return {
            name: asdict(turns[0]) | {"bytes_per_cycle": turns[0].bytes_per_cycle}
            for name, turns in self.turns.items()
        }

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = table_header(
            "contender", "cycles", "KiB at a tenth", "KiB at the end", "bytes per cycle",
            "descriptors at a tenth", "at the end",
        )  # fmt: skip
        for name, result in figures.items():
            early, late = result["early"], result["late"]
            cells = [
                name,
                f"{late['cycles']:,}",
                f"{early['resident_bytes'] // 1024:,}",
                f"{late['resident_bytes'] // 1024:,}",
                f"{result['bytes_per_cycle']:.3f}",
                str(early["descriptors"]),
                str(late["descriptors"]),
            ]
            lines.append(row(*cells))
        return lines
