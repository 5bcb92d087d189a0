"""M5: many waiters in one process wait for a lock that another process releases."""

import time
from dataclasses import dataclass
from typing import Any

from harness.adapter_process import ContenderError
from harness.contenders import PUSH
from harness.figures import ratio_cell, row, summary, table_header
from harness.measure import Measure, Results
from harness.participant import Participant
from harness.sections import overlaps, parse
from harness.server import Counts, Server

# Time for all waiters to reach the server: the adapter reports `waiting` when they have started.
PAUSE_S = 0.3


@dataclass(frozen=True)
class WaitersTurn:
    nanos: int
    counts: Counts
    violations: int


class ManyWaiters(Measure[WaitersTurn]):
    key = "m5"
    name = "many waiters on one lock"
    operation = "crowd"
    minutes = 2.5
    # The slowest contenders take ten seconds per turn.
    min_rounds = 3

    def __init__(self, waiters: int, server: Server) -> None:
        super().__init__()
        self._waiters = waiters
        self._server = server

    def turn(self, participant: Participant) -> WaitersTurn:
        lock = participant.lock
        participant.second.request(f"hold {lock}")
        before = self._server.counts()
        participant.first.send(f"crowd {lock} {self._waiters}")
        participant.first.read_reply("waiting")
        time.sleep(PAUSE_S)
        released = int(participant.second.request(f"free {lock}")[0])
        sections = parse(participant.first.read_reply())
        counts = self._server.counts().since(before)
        if len(sections) != self._waiters:
            raise ContenderError(f"{len(sections)} waiters of {self._waiters} had the lock")
        if min(section.acquired for section in sections) < released:
            raise ContenderError("acquire returned before the holder began to release")
        last = max(section.acquired for section in sections)
        return WaitersTurn(last - released, counts, overlaps(sections))

    def figures(self) -> dict[str, dict[str, Any]]:
        push = self.turns.get(PUSH)
        baseline_turns = [[turn.nanos] for turn in push] if push else None
        result = {}
        for name, turns in self.turns.items():
            requests = sum(turn.counts.requests for turn in turns) / len(turns)
            scripts = sum(turn.counts.scripts() for turn in turns) / len(turns)
            result[name] = summary([[turn.nanos] for turn in turns], baseline_turns) | {
                "requests_per_section": round(requests / self._waiters, 2),
                "script_calls_per_section": round(scripts / self._waiters, 2),
                "violations": sum(turn.violations for turn in turns),
            }
        return result

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        waiters = results["settings"]["waiters"]
        lines = [f"{waiters} waiters; from the release to the last one's acquire.", ""]
        lines += table_header(
            "contender", "p50 ms", "p99 ms", "µs per waiter", f"ratio to {PUSH}",
            "requests per section", "script calls per section", "violations",
        )  # fmt: skip
        for name, result in figures.items():
            cells = [
                name,
                f"{result['p50_ns'] / 1e6:.1f}",
                f"{result['p99_ns'] / 1e6:.1f}",
                f"{result['p50_ns'] / 1e3 / waiters:.0f}",
                ratio_cell(result),
                str(result["requests_per_section"]),
                str(result["script_calls_per_section"]),
                str(result["violations"]),
            ]
            lines.append(row(*cells))
        return lines
