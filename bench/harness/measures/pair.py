"""M1: acquire and release, uncontended, by one process."""

from __future__ import annotations

from typing import Any

from harness.contenders import FLOOR
from harness.figures import ratio_cell, row, summary, table_header, time_cells
from harness.measure import Measure, Results
from harness.participant import Participant


def samples(participant: Participant, request: str, count: int) -> list[int]:
    """Returns the duration in ns of each of `count` pairs or scopes."""
    # Warm up: other contenders have filled the CPU caches since this one's last turn.
    participant.first.request(f"{request} {participant.lock} {max(10, count // 5)}")
    return [int(n) for n in participant.first.request(f"{request} {participant.lock} {count}")]


class Pair(Measure[list[int]]):
    key = "m1"
    name = "an uncontended pair (acquire and release)"
    operation = "pair"
    minutes = 1.0
    # On separate cores, the varying cost of cross-core wake-ups would dominate the result.
    shares_server_core = True

    def __init__(self, pairs: int) -> None:
        super().__init__()
        self._pairs = pairs

    def turn(self, participant: Participant) -> list[int]:
        return samples(participant, "pair", self._pairs)

    def figures(self) -> dict[str, dict[str, Any]]:
        baseline_turns = self.turns.get(FLOOR)
        return {name: summary(turns, baseline_turns) for name, turns in self.turns.items()}

    @staticmethod
    def table(figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = table_header("contender", "p50 µs", "p99 µs", "mean µs", f"ratio to {FLOOR}")
        for name, result in figures.items():
            lines.append(row(name, *time_cells(result), ratio_cell(result)))
        return lines
