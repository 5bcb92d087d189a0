"""Plots the graphs of the shipped dashboard from a Prometheus, without Grafana."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Any

from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import EngFormatter, MaxNLocator, PercentFormatter
from monitoring_stack import Stack, dashboard, filled
from PIL import Image


def draw(axes: Axes, panel: Any, on: Stack, begun: float) -> None:
    ended = time.time()
    for target in panel["targets"]:
        found = on.ask("query_range", query=filled(target["expr"]), start=begun, end=ended, step=1)
        for series in found["result"]:
            label = re.sub(r"\{(\{\w+\})\}", r"\1", target["legendFormat"])
            times = [at - begun for at, _ in series["values"]]
            values = [float(value) for _, value in series["values"]]
            axes.plot(times, values, label=label.format(**series["metric"]), linewidth=1.3)
    shown = panel["fieldConfig"]["defaults"]
    axes.set_title(panel["title"], loc="left", fontsize=10)
    axes.set(xlim=(0, ended - begun), ylim=(0, shown.get("max", axes.get_ylim()[1] * 1.6)))
    axes.xaxis.set_major_formatter(EngFormatter("s"))
    axes.yaxis.set_major_locator(MaxNLocator(4, integer=shown.get("decimals") == 0))
    units = {"s": EngFormatter("s"), "ops": EngFormatter("/s"), "percentunit": PercentFormatter(1)}
    axes.yaxis.set_major_formatter(units.get(shown["unit"], EngFormatter()))
    axes.tick_params(labelsize=8)
    axes.spines[["top", "right"]].set_visible(False)
    axes.legend(fontsize=8, frameon=False, ncols=2)


def plot(on: Stack, begun: float, file: Path) -> None:
    """Plots what has happened since `begun`, in seconds since 1970."""
    graphs = [panel for panel in dashboard()["panels"] if panel["type"] == "timeseries"]
    rows = sorted({panel["gridPos"]["y"] for panel in graphs})
    figure = Figure(figsize=(11, 1.8 * len(rows)), layout="constrained")
    for part, row in zip(figure.subfigures(len(rows), squeeze=False).flat, rows, strict=True):
        panels = [panel for panel in graphs if panel["gridPos"]["y"] == row]
        for axes, panel in zip(part.subplots(1, len(panels)), panels, strict=True):
            draw(axes, panel, on, begun)
    figure.savefig(file, dpi=90)
    # Few colours keep the file small.
    Image.open(file).convert("RGB").quantize(128, Image.Quantize.MAXCOVERAGE).save(
        file, optimize=True
    )
