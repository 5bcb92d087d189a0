"""M2: two processes pass a lock back and forth, each waiting for the other's release."""

import math
import random
import time
from dataclasses import dataclass
from typing import Any

from harness.adapter_process import AdapterProcess
from harness.contenders import PUSH, TRIP
from harness.figures import ratio_cell, row, summary, table_header, time_cells
from harness.measure import Measure, Results
from harness.participant import Participant, time_hand_off
from harness.server import Counts, Server

# A contender that polls this slowly spends its turn asleep, so it gets fewer hand-offs per turn.
SLOW_MS = 100
SLOW_SHARE = 0.4


@dataclass(frozen=True)
class Pause:
    """The random delay before a release, which ensures that the waiter is really waiting."""

    rng: random.Random
    low_ms: float
    high_ms: float

    def seconds_for(self, waiter: AdapterProcess) -> float:
        # The extra delay spreads releases evenly over a polling waiter's period. Without it, the
        # fixed part of the pause would decide how much longer that waiter sleeps.
        period_ms = int(waiter.features["poll_ms"])
        pause_ms = self.rng.uniform(self.low_ms, self.high_ms) + self.rng.uniform(0, period_ms)
        return pause_ms / 1000


@dataclass(frozen=True)
class HandOffs:
    nanos: list[int]
    counts: Counts


class HandOff(Measure[HandOffs]):
    key = "m2"
    name = "a hand-off from one process to another"
    operation = "handoff"
    minutes = 1.5
    processes = 2

    def __init__(self, handoffs: int, pause: Pause, server: Server) -> None:
        super().__init__()
        self._handoffs = handoffs
        self._pause = pause
        self._server = server

    def is_eligible(self, participant: Participant) -> bool:
        return super().is_eligible(participant) or (
            participant.name == TRIP and participant.supports("pair")
        )

    def turn(self, participant: Participant) -> HandOffs:
        if participant.name == TRIP:
            return self._time_round_trips(participant)
        holder, waiter = participant.first, participant.second
        holder.request(f"hold {participant.lock}")
        self._hand_over(participant.lock, holder, waiter)  # the warm-up
        before = self._server.counts()
        nanos = []
        slow = int(waiter.features["poll_ms"]) >= SLOW_MS
        for _ in range(math.ceil(self._handoffs * (SLOW_SHARE if slow else 1))):
            holder, waiter = waiter, holder
            nanos.append(self._hand_over(participant.lock, holder, waiter))
        counts = self._server.counts().since(before)
        waiter.request(f"free {participant.lock}")
        return HandOffs(nanos, counts)

    def _hand_over(self, lock: str, holder: AdapterProcess, waiter: AdapterProcess) -> int:
        return time_hand_off(lock, holder, waiter, self._pause.seconds_for(waiter))

    def _time_round_trips(self, participant: Participant) -> HandOffs:
        """Times bare round trips, each after the same pause as a hand-off."""
        before, nanos = self._server.counts(), []
        for _ in range(self._handoffs):
            time.sleep(self._pause.seconds_for(participant.first))
            nanos.append(int(participant.first.request(f"pair {participant.lock} 1")[0]))
        return HandOffs(nanos, self._server.counts().since(before))

    def figures(self) -> dict[str, dict[str, Any]]:
        push = self.turns.get(PUSH)
        baseline_turns = [turn.nanos for turn in push] if push else None
        return {
            name: summary([turn.nanos for turn in turns], baseline_turns)
            | {"per_section": load_per_section(turns)}
            for name, turns in self.turns.items()
        }

    @classmethod
    def table(cls, figures: dict[str, dict[str, Any]], results: Results) -> list[str]:
        low, high = results["settings"]["pause"]
        lines = [f"Released {low:g} to {high:g} ms after the waiter began to wait.", ""]
        lines += table_header(
            "contender", "p50 µs", "p99 µs", "mean µs", f"ratio to {PUSH}",
            "requests per section", "script calls per section",
        )  # fmt: skip
        for name, result in figures.items():
            section = result["per_section"]
            counts = (str(section["requests"]), str(section["script_calls"]))
            lines.append(row(name, *time_cells(result), ratio_cell(result), *counts))
        return lines


def load_per_section(turns: list[HandOffs]) -> dict[str, Any]:
    """Returns the server's load per contended section (a waiting acquire and a release)."""
    sections = sum(len(turn.nanos) for turn in turns)
    calls: dict[str, float] = {}
    for turn in turns:
        for name, n in turn.counts.calls.items():
            calls[name] = calls.get(name, 0) + n / sections
    return {
        "requests": round(sum(turn.counts.requests for turn in turns) / sections, 2),
        "script_calls": round(sum(turn.counts.scripts() for turn in turns) / sections, 2),
        "commands_also_within_scripts": {name: round(n, 2) for name, n in sorted(calls.items())},
    }
