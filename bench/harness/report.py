"""Saves a run's results, renders them as a page, and publishes them."""

import json
import os
import platform
import re
import subprocess
import sys
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from harness import aims, overview
from harness.contenders import CONTENDERS, OUT, ROOT
from harness.measure import Measure, Results
from harness.measures.connections import Connections
from harness.measures.contention import Contention
from harness.measures.cycles import Cycles
from harness.measures.distant_pair import DistantPair
from harness.measures.handoff import HandOff
from harness.measures.pair import Pair
from harness.measures.renewal import Renewal
from harness.measures.scope import Scope, ScopeOnOtherCore
from harness.measures.throughput import Throughput
from harness.measures.waiters import ManyWaiters

MEASURE_TYPES: list[type[Measure[Any]]] = [
    Pair, HandOff, Contention, Throughput, ManyWaiters, Renewal, Cycles, Scope, ScopeOnOtherCore,
    DistantPair, Connections,
]  # fmt: skip
METHOD = (
    "Contenders take short turns in a shuffled order, against one private server without "
    "persistence. A ratio compares a contender with a baseline in C: it is the median of the "
    "rounds' ratios, with their range in brackets. [The contenders](#contenders) are listed at the "
    "end, and [the method](../README.md) describes each measure."
)
COLD = "JIT compilers were not warmed up, so these figures can't be published."


def environment(server_version: str, server_core: int) -> dict[str, Any]:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = [line.partition(":")[2].strip() for line in lines if "model name" in line]
    git = ["git", "-C", str(ROOT), "describe", "--always", "--dirty"]
    commit = subprocess.run(git, capture_output=True, text=True, check=False).stdout.strip()
    return {
        "at": datetime.now(UTC).isoformat(timespec="seconds"),
        "commit": commit,
        "cpu": models[0] if models else platform.machine(),
        "cores": os.cpu_count(),
        "core_of_server": server_core,
        "kernel": platform.release(),
        "redis": server_version,
        "load_before": [round(n, 2) for n in os.getloadavg()],
    }


def save(measures: Sequence[Measure[Any]], results: Results) -> None:
    """Adds the measures' figures to `results`, and writes it to bench/out as JSON and Markdown."""
    results["measures"] = {}
    for measure in measures:
        figures = measure.figures()
        results["measures"][measure.key] = {
            c.name: figures[c.name] for c in CONTENDERS if c.name in figures
        }
    results["methods"] = {measure.key: measure.method for measure in measures}
    results["client_cores"] = {measure.key: measure.core for measure in measures}
    (OUT / "results.json").write_text(json.dumps(results, indent=2) + "\n")
    (OUT / "results.md").write_text(render(results), encoding="utf-8")


def publish(results: Results) -> None:
    """Writes the results page, its chart, and the overview in docs/reference/performance.md."""
    # Imported here, so that only publishing needs matplotlib.
    from harness import chart

    if not results.get("is_warm"):
        sys.exit("this run did not warm up the JIT compilers; measure again, without --cold")
    saved_methods = results.get("methods", {})
    for measure in MEASURE_TYPES:
        is_measured = measure.key in results["measures"]
        if is_measured and saved_methods.get(measure.key, "") != measure.method:
            sys.exit(f"{measure.key.upper()} was measured by another method; measure it again")
    has_page = overview.RESULTS_PAGE.exists()
    page = render(results, overview.RESULTS_PAGE.read_text(encoding="utf-8") if has_page else "")
    performance_page = overview.updated_performance_page(page)
    chart.draw(page, overview.RESULTS_PAGE.with_name("chart.png"))
    overview.RESULTS_PAGE.write_text(page, encoding="utf-8")
    overview.PERFORMANCE_PAGE.write_text(performance_page, encoding="utf-8")


def render(results: Results, published_page: str | None = None) -> str:
    """Returns the results page in Markdown.

    A page that replaces `published_page` has a chart, and keeps the measures that this run lacks.
    """
    env = results["environment"]
    setup = (
        f"Measured on {env['at'][:10]} at commit {env['commit']}, on {env['cores']} cores "
        f"({env['cpu']}) with Redis {env['redis']} on the same machine."
    )
    if results["settings"]["quick"]:
        setup += " This was a `--quick` run, so the figures are rough."
    load = f"The load average was {env['load_before'][0]} before and {env['load_after'][0]} after."
    warmth = overview.WARM if results["is_warm"] else COLD
    lines = ["# Benchmark results", "", setup, "", f"{METHOD} {warmth} {load}"]
    if published_page is not None:
        lines += ["", f"![{overview.CHART_DESCRIPTION}](chart.png)"]
    earlier_page = published_page if published_page and overview.WARM in published_page else ""
    for measure in MEASURE_TYPES:
        heading = f"## {measure.key.upper()}: {measure.name}"
        if figures := results["measures"].get(measure.key):
            core = results["client_cores"][measure.key]
            where = "the server's core" if core == env["core_of_server"] else "a separate core"
            lines += ["", heading, "", f"All clients on {where}. {measure.method}".strip()]
            lines += ["", *measure.table(figures, results)]
        elif kept := _earlier_section(earlier_page, measure):
            lines += ["", heading, "", kept]
    lines += _ratio_sections(results, earlier_page)
    if failed := results["failed"]:
        lines += ["", "## Not measured", ""]
        lines += [f"- {name}: {_shorten(reason)}" for name, reason in failed.items()]
    lines += ["", "## Contenders", ""]
    measured = set(re.findall(r"^\| (\S+) \|", "\n".join(lines), flags=re.MULTILINE))
    lines += [f"- `{c.name}`: {c.description}" for c in CONTENDERS if c.name in measured]
    return "\n".join(lines) + "\n"


def _ratio_sections(results: Results, earlier_page: str) -> list[str]:
    """Returns the sections that derive from M1. They are kept from an earlier page if M1 is."""
    is_kept = not results["measures"].get(Pair.key) and _earlier_section(earlier_page, Pair)
    lines = []
    for title, table in (("Drop-ins", aims.drop_ins_table), ("Aims", aims.aims_table)):
        text = overview.read_section(earlier_page, title) if is_kept else "\n".join(table(results))
        if text:
            lines += ["", f"## {title}", "", text]
    return lines


def _earlier_section(page: str, measure: type[Measure[Any]]) -> str:
    """Returns a measure's text from a published page, dated. Empty if its method has changed."""
    key = measure.key.upper()
    text = overview.read_section(page, key)
    if not text or overview.read_method(page, key) != measure.method:
        return ""
    if text.startswith(overview.EARLIER_RUN):
        return text
    return f"{overview.EARLIER_RUN} {overview.read_setup(page)}\n\n{text}"


def _shorten(reason: str) -> str:
    """Returns the first and last line of a failure. results.json has the whole text."""
    lines = [line.strip() for line in reason.splitlines()]
    return lines[0] if len(lines) == 1 else f"{lines[0]} … {lines[-1]}"
