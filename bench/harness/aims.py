"""The speed aims and the drop-ins: ratios between the pairs of two contenders in M1."""

from typing import Any, NamedTuple

from harness.contenders import CONTENDERS
from harness.figures import ratio, ratio_cell, row, table_header
from harness.measure import Results


class Aim(NamedTuple):
    ours: str
    peer: str
    highest_ratio: float


# No aim is parity with a plain lock: fencing tokens and the queue cost the server more.
AIMS = [
    Aim("fencelock-python", "redis-py", 0.45),
    Aim("fencelock-aio", "redis-aio", 0.39),
    Aim("fencelock-node", "redis-semaphore", 1.25),
    Aim("fencelock-go-wasm", "redsync", 1.35),
    Aim("shedlock-redis-drop-in", "shedlock-redis", 2.0),
    Aim("shedlock-jdbc-drop-in", "shedlock-jdbc", 1.0),
]
CONTENDER_NAMES = {name for aim in AIMS for name in (aim.ours, aim.peer)}
DROP_INS = {c.name: c.replaces for c in CONTENDERS if c.replaces}
"""The library that each drop-in replaces."""


def aims_table(results: Results) -> list[str]:
    """Returns the Markdown lines for the aims whose two contenders were both measured."""
    rows = []
    for aim in AIMS:
        if found := _compare(aim.ours, aim.peer, results):
            verdict = "yes" if found["ratio"] <= aim.highest_ratio else "no"
            limit = f"{aim.highest_ratio:.2f}"
            rows.append(row(aim.ours, aim.peer, ratio_cell(found), limit, verdict))
    explanation = "Each ratio is the time of fencelock's pair in M1, divided by the peer's."
    header = table_header("client", "peer", "ratio", "aim", "met")
    return [explanation, "", *header, *rows] if rows else []


def drop_ins_table(results: Results) -> list[str]:
    """Returns the Markdown lines for the drop-ins that were measured beside their library."""
    rows = []
    for drop_in, library in DROP_INS.items():
        if found := _compare(drop_in, library, results):
            medians = (results["measures"]["m1"][name]["p50_ns"] for name in (library, drop_in))
            rows.append(row(library, *(f"{ns / 1000:.1f}" for ns in medians), ratio_cell(found)))
    header = table_header("library", "old µs", "drop-in µs", "ratio")
    return ["M1's medians.", "", *header, *rows] if rows else []


def _compare(ours: str, peer: str, results: Results) -> dict[str, Any] | None:
    """Returns the ratio of two contenders, round by round, if both were measured."""
    measured = results["measures"].get("m1", {})
    own, other = (measured.get(name, {}).get("rounds") for name in (ours, peer))
    return ratio(own, other) if own and other else None
