"""M4: one process acquires and releases many different locks concurrently."""

import statistics
from typing import Any

from harness.contenders import PIPELINED_OURS
from harness.figures import ratio, ratio_cell, row, table_header
from harness.measure import Measure, Results
from harness.participant import Participant, new_prefix


class Throughput(Measure[float]):
    """The result of a turn is in pairs per second."""

    key = "m4"
    name = "many locks in flight from one process"
    method = "Each pair has a new name and a new lock object."
    operation = "flight"
    minutes = 1.0

    def __init__(self, locks: int, pairs: int) -> None:
        super().__init__()
        self._locks = locks
        self._pairs = pairs

    def turn(self, participant: Participant) -> float:
        participant.first.request(f"flight {new_prefix()} {self._locks} 1")
        (took,) = participant.first.request(f"flight {new_prefix()} {self._locks} {self._pairs}")
        return self._locks * self._pairs * 1e9 / int(took)

    def figures(self) -> dict[str, dict[str, Any]]:
        baseline_turns = self.turns.get(PIPELINED_OURS)
        return {
            name: {
                "pairs_per_s": round(statistics.median(turns)),
                "pairs_per_s_range": [round(min(turns)), round(max(turns))],
                "rounds": [round(turn) for turn in turns],
            }
            | ratio(turns, baseline_turns)
            for name, turns in self.turns.items()
        }

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = [f"{results['settings']['in_flight']} locks at once.", ""]
        lines += table_header("contender", "pairs per s", f"ratio to {PIPELINED_OURS}")
        for name, result in figures.items():
            lines.append(row(name, str(result["pairs_per_s"]), ratio_cell(result)))
        for description, per_s in results["redis_benchmark"].items():
            lines.append(
                row(f"redis-benchmark, {description}", f"{per_s:.0f} script calls per s", "-")
            )
        return lines
