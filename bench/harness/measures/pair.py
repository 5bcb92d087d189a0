"""M1: acquire and release, uncontended, by one process."""

from __future__ import annotations

from typing import Any

from harness.contenders import FLOOR
from harness.figures import ratio_cell, row, summary, table_header, time_cells
from harness.measure import Measure, Results
from harness.participant import Participant, new_prefix


def _warm_up_count(count: int) -> int:
    """Other contenders have filled the CPU caches since this one's last turn."""
    return max(10, count // 5)


def samples(participant: Participant, request: str, count: int) -> list[int]:
    """Returns the duration in ns of each of `count` pairs or scopes on one lock."""
    participant.first.request(f"{request} {participant.lock} {_warm_up_count(count)}")
    return [int(n) for n in participant.first.request(f"{request} {participant.lock} {count}")]


class Pair(Measure[list[int]]):
    key = "m1"
    name = "an uncontended pair (acquire and release)"
    method = "Each pair has a new name and a new lock object, in the language's usual scope."
    operation = "fresh"
    minutes = 1.0
    # On separate cores, the varying cost of cross-core wake-ups would dominate the result.
    shares_server_core = True

    def __init__(self, pairs: int) -> None:
        super().__init__()
        self._pairs = pairs

    def turn(self, participant: Participant) -> list[int]:
        participant.first.request(f"fresh {new_prefix()} {_warm_up_count(self._pairs)}")
        return [int(n) for n in participant.first.request(f"fresh {new_prefix()} {self._pairs}")]

    def figures(self) -> dict[str, dict[str, Any]]:
        baseline_turns = self.turns.get(FLOOR)
        return {name: summary(turns, baseline_turns) for name, turns in self.turns.items()}

    @staticmethod
    def table(figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = table_header("contender", "p50 µs", "p99 µs", "mean µs", f"ratio to {FLOOR}")
        for name, result in figures.items():
            lines.append(row(name, *time_cells(result), ratio_cell(result)))
        return lines
