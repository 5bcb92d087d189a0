"""Computes statistics from samples, and formats them as Markdown table cells."""

import math
import statistics
from collections.abc import Sequence
from typing import Any

Rounds = list[list[int]]


def percentile(samples: Sequence[int], percent: float) -> int:
    """Returns the nearest-rank percentile, which is always one of the samples."""
    ordered = sorted(samples)
    return ordered[max(0, math.ceil(len(ordered) * percent / 100) - 1)]


def summary(rounds: Rounds, baseline: Rounds | None) -> dict[str, Any]:
    samples = [sample for round_ in rounds for sample in round_]
    times = [percentile(round_, 50) for round_ in rounds]
    floor = [percentile(round_, 50) for round_ in baseline] if baseline else None
    return {
        "samples": len(samples),
        "p50_ns": percentile(samples, 50),
        "p99_ns": percentile(samples, 99),
        "mean_ns": round(statistics.fmean(samples)),
        "rounds": times,
    } | ratio(times, floor)


def ratio(ours: Sequence[float], baseline: Sequence[float] | None) -> dict[str, Any]:
    """Returns the median of the per-round ratios, so that the machine's slow periods cancel."""
    if not baseline:
        return {"ratio": None}
    ratios = sorted(own / other for own, other in zip(ours, baseline, strict=True))
    return {
        "ratio": round(statistics.median(ratios), 3),
        "ratio_range": [round(ratios[0], 3), round(ratios[-1], 3)],
    }


def row(*cells: str) -> str:
    return "| " + " | ".join(cells) + " |"


def table_header(*cells: str) -> list[str]:
    """Returns a table's header: a column of names, then right-aligned columns of numbers."""
    return [row(*cells), row("---", *["---:"] * (len(cells) - 1))]


def time_cells(figures: dict[str, Any]) -> tuple[str, str, str]:
    p50, p99, mean = (figures[f"{name}_ns"] / 1000 for name in ("p50", "p99", "mean"))
    return f"{p50:.1f}", f"{p99:.1f}", f"{mean:.1f}"


def ratio_cell(figures: dict[str, Any]) -> str:
    if figures["ratio"] is None:
        return "-"
    low, high = figures["ratio_range"]
    return f"{figures['ratio']:.2f} ({low:.2f} to {high:.2f})"
