"""M3: eight processes contend for one lock continuously, each holding it for 1 ms."""

import random
import statistics
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from harness.contenders import PUSH
from harness.figures import percentile, ratio, ratio_cell, row, table_header
from harness.measure import Measure, Results, RoundLimits
from harness.participant import Participant
from harness.sections import Section, jain, overlaps, parse
from harness.server import Counts, Server

PROCESSES = 8
HOLD_US = 1000
# Time for all processes to start. Sections in this period are not counted.
WARM_UP_S = 0.2


@dataclass(frozen=True)
class ContentionTurn:
    """The result of one turn of the eight processes."""

    per_s: float
    fairness: float
    waits: list[int]
    hold_ns: int
    violations: int
    requests: float
    script_calls: float


class Contention(Measure[ContentionTurn]):
    key = "m3"
    name = f"{PROCESSES} processes, one lock, sections of {HOLD_US / 1000:g} ms"
    operation = "loop"
    minutes = 3
    processes = PROCESSES

    def __init__(self, seconds: float, server: Server) -> None:
        super().__init__()
        self._seconds = seconds
        self._server = server

    def run(
        self,
        participants: Sequence[Participant],
        rounds: RoundLimits,
        seconds: float,
        rng: random.Random,
    ) -> None:
        try:
            super().run(participants, rounds, seconds, rng)
        finally:
            for participant in participants:
                participant.shrink(2)

    def turn(self, participant: Participant) -> ContentionTurn:
        before = self._server.counts()
        begin = time.clock_gettime_ns(time.CLOCK_MONOTONIC) + round(WARM_UP_S * 1e9)
        end = begin + round(self._seconds * 1e9)
        for child in participant.children:
            child.send(f"loop {participant.lock} {end} {HOLD_US}")
        done = [parse(child.read_reply()) for child in participant.children]
        return summarize_turn(done, begin, end, self._server.counts().since(before))

    def figures(self) -> dict[str, dict[str, Any]]:
        push = self.turns.get(PUSH)
        baseline_turns = [turn.per_s for turn in push] if push else None
        return {name: summary(turns, baseline_turns) for name, turns in self.turns.items()}

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        lines = table_header(
            "contender", "sections per s", f"ratio to {PUSH}", "Jain's fairness", "wait p99 ms",
            "longest wait ms", "longest / mean wait", "requests per section",
            "script calls per section", "violations",
        )  # fmt: skip
        for name, result in figures.items():
            cells = [
                name,
                f"{result['sections_per_s']:.0f}",
                ratio_cell(result),
                f"{result['jain']:.3f}",
                f"{result['wait_p99_ns'] / 1e6:.1f}",
                f"{result['wait_longest_ns'] / 1e6:.1f}",
                f"{result['wait_longest_ns'] / result['wait_mean_ns']:.1f}",
                f"{result['requests_per_section']:.1f}",
                f"{result['script_calls_per_section']:.1f}",
                str(result["violations"]),
            ]
            lines.append(row(*cells))
        return lines


def summarize_turn(
    done: list[list[Section]], begin: int, end: int, counts: Counts
) -> ContentionTurn:
    inside = [[s for s in own if begin <= s.released < end] for own in done]
    # A wait that was not over at the end counts with its length so far.
    waits = [min(s.acquired, end) - s.requested for own in done for s in own if s.acquired >= begin]
    sections = [section for own in done for section in own]
    held = [section.released - section.acquired for section in sections]
    return ContentionTurn(
        per_s=sum(map(len, inside)) * 1e9 / (end - begin),
        fairness=jain([len(own) for own in inside]),
        waits=waits,
        hold_ns=percentile(held, 50),
        violations=overlaps(sections),
        requests=counts.requests / len(sections),
        script_calls=counts.scripts() / len(sections),
    )


def summary(turns: list[ContentionTurn], baseline_turns: list[float] | None) -> dict[str, Any]:
    waits = [wait for turn in turns for wait in turn.waits]
    return {
        "sections_per_s": statistics.median(turn.per_s for turn in turns),
        "jain": round(statistics.median(turn.fairness for turn in turns), 4),
        "wait_mean_ns": round(statistics.fmean(waits)),
        "wait_p50_ns": percentile(waits, 50),
        "wait_p99_ns": percentile(waits, 99),
        "wait_longest_ns": max(waits),
        "hold_p50_ns": round(statistics.median(turn.hold_ns for turn in turns)),
        "violations": sum(turn.violations for turn in turns),
        "requests_per_section": statistics.fmean(turn.requests for turn in turns),
        "script_calls_per_section": statistics.fmean(turn.script_calls for turn in turns),
    } | ratio([turn.per_s for turn in turns], baseline_turns)
