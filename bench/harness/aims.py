"""The speed aims and the drop-ins: ratios between two contenders of one run."""

from __future__ import annotations

from typing import Any, NamedTuple

from harness.contenders import BASELINES, CONTENDERS, PUSH
from harness.figures import ratio, ratio_cell, row, table_header
from harness.measure import Results


class Aim(NamedTuple):
    measure: str
    ours: str
    peer: str
    limit: float
    """The highest ratio of times. For M4, the lowest ratio of rates."""

    def is_met_by(self, measured: float) -> bool:
        return measured >= self.limit if self.measure == "m4" else measured <= self.limit


UNITS = {"m1": "time of a pair", "m2": "time of a hand-off", "m4": "pairs per s in flight"}
CLIENT_AIMS = [
    Aim("m1", "fencelock-node", "redis-semaphore", 0.95),
    Aim("m1", "fencelock-python", "redis-py", 0.38),
    Aim("m1", "fencelock-aio", "redis-aio", 0.33),
    Aim("m1", "fencelock-rust-blocking", "rslock", 1.0),
    Aim("m1", "fencelock-rust-async", "rslock", 1.1),
    Aim("m1", "fencelock-go-wasm", "redsync", 0.95),
    Aim("m1", "fencelock-ruby", "redis-rb", 1.0),
    Aim("m4", "fencelock-rust-async", "rslock", 1.0),
    Aim("m2", "fencelock-c", PUSH, 1.4),
    Aim("m2", "fencelock-python", PUSH, 1.8),
    Aim("m2", "fencelock-node", PUSH, 2.0),
]
DROP_IN_AIMS = [Aim("m1", c.name, c.replaces, 1.0) for c in CONTENDERS if c.replaces]
AIMS = [*CLIENT_AIMS, *DROP_IN_AIMS]
CONTENDER_NAMES = {name for aim in AIMS for name in (aim.ours, aim.peer)}
MEASURE_KEYS = {aim.measure for aim in AIMS}


def needs(measure: str, contender: str) -> bool:
    """Whether a run of only the aims measures this contender in this measure."""
    is_compared = any(aim.measure == measure and contender in {aim.ours, aim.peer} for aim in AIMS)
    return is_compared or contender in BASELINES


def section(results: Results) -> list[str]:
    """Returns the Markdown lines for the aims whose two contenders were both measured."""
    lines = []
    if clients := _compare(CLIENT_AIMS, results):
        lines += ["", "## Aims", "", "Each ratio is fencelock's figure divided by the peer's.", ""]
        lines += table_header("client", "peer", "figure", "ratio", "aim", "met")
        for aim, _, _, found in clients:
            cells = (ratio_cell(found), f"{aim.limit:.2f}", _verdict(aim, found))
            lines.append(row(aim.ours, aim.peer, UNITS[aim.measure], *cells))
    if drop_ins := _compare(DROP_IN_AIMS, results):
        lines += ["", "## Drop-ins", "", "M1's medians. The aim is a ratio of 1 or less.", ""]
        lines += table_header("library", "old µs", "drop-in µs", "ratio", "met")
        for aim, ours, old, found in drop_ins:
            times = (f"{figures['p50_ns'] / 1000:.1f}" for figures in (old, ours))
            lines.append(row(aim.peer, *times, ratio_cell(found), _verdict(aim, found)))
    return lines


Figures = dict[str, Any]


def _compare(aims: list[Aim], results: Results) -> list[tuple[Aim, Figures, Figures, Figures]]:
    """Returns each measured aim with our figures, the peer's, and their ratio round by round."""
    compared = []
    for aim in aims:
        measured = results["measures"].get(aim.measure, {})
        ours, peer = measured.get(aim.ours, {}), measured.get(aim.peer, {})
        if "rounds" in ours and "rounds" in peer:
            compared.append((aim, ours, peer, ratio(ours["rounds"], peer["rounds"])))
    return compared


def _verdict(aim: Aim, found: Figures) -> str:
    return "yes" if aim.is_met_by(found["ratio"]) else "no"
