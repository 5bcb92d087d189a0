"""M1: acquire and release, uncontended, by one process."""

import statistics
from typing import Any, ClassVar

from harness.contenders import FLOOR
from harness.figures import ratio_cell, row, summary, table_header, time_cells
from harness.measure import Measure, Results
from harness.participant import Participant, new_prefix
from harness.server import Server

TIME_COLUMNS = ("p50 µs", "p99 µs", "mean µs")


def _untimed_count(count: int) -> int:
    """Other contenders have filled the CPU caches since this one's last turn."""
    return max(10, count // 5)


def samples(participant: Participant, request: str, count: int) -> list[int]:
    """Returns the duration in ns of each of `count` pairs or scopes on one lock."""
    participant.first.request(f"{request} {participant.lock} {_untimed_count(count)}")
    return [int(n) for n in participant.first.request(f"{request} {participant.lock} {count}")]


def fresh_samples(participant: Participant, count: int) -> list[int]:
    """Returns the duration in ns of each of `count` pairs on new names."""
    return [int(n) for n in participant.first.request(f"fresh {new_prefix()} {count}")]


class TimedPairs(Measure[list[int]]):
    """A measure whose turns time each of a number of pairs."""

    # On separate cores, the varying cost of cross-core wake-ups would dominate the result.
    shares_server_core = True
    baseline: ClassVar[str] = FLOOR

    def __init__(self, pairs: int) -> None:
        super().__init__()
        self._pairs = pairs

    def refill_caches(self, participant: Participant) -> None:
        fresh_samples(participant, _untimed_count(self._pairs))

    def figures(self) -> dict[str, dict[str, Any]]:
        baseline_turns = self.turns.get(self.baseline)
        return {name: summary(turns, baseline_turns) for name, turns in self.turns.items()}

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = table_header("contender", *TIME_COLUMNS, f"ratio to {cls.baseline}")
        for name, result in figures.items():
            lines.append(row(name, *time_cells(result), ratio_cell(result)))
        return lines


class Pair(TimedPairs):
    key = "m1"
    name = "an uncontended pair (acquire and release)"
    method = "Each pair has a new name and a new lock object, in the language's usual scope."
    operation = "fresh"
    minutes = 3

    def __init__(self, pairs: int, server: Server) -> None:
        super().__init__(pairs)
        self._server = server
        self._server_ns: dict[str, list[float]] = {}
        """The CPU time of Redis for a pair, in each turn."""

    def turn(self, participant: Participant) -> list[int]:
        self.refill_caches(participant)
        before_s = self._server.cpu_seconds()
        times = fresh_samples(participant, self._pairs)
        used_ns = (self._server.cpu_seconds() - before_s) * 1e9
        if participant.contender.backend == "redis":
            self._server_ns.setdefault(participant.name, []).append(used_ns / self._pairs)
        return times

    def figures(self) -> dict[str, dict[str, Any]]:
        figures = super().figures()
        for name in figures.keys() & self._server_ns.keys():
            figures[name]["server_ns"] = round(statistics.median(self._server_ns[name]))
        return figures

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = table_header("contender", *TIME_COLUMNS, f"ratio to {FLOOR}", "server µs")
        for name, result in figures.items():
            server = f"{result['server_ns'] / 1000:.1f}" if "server_ns" in result else "-"
            lines.append(row(name, *time_cells(result), ratio_cell(result), server))
        return lines
