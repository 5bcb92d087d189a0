"""Derives the overview in docs/reference/performance.md from the results page.

Run as a program, it checks that the published overview matches the published results page.
"""

from __future__ import annotations

import re
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PERFORMANCE_PAGE = ROOT / "docs/reference/performance.md"
RESULTS_PAGE = ROOT / "bench/results/results.md"
BEGIN, END = "<!-- results: bench/run.py --publish -->", "<!-- end of results -->"
CHART_DESCRIPTION = "The time to acquire and release, and to hand over, beside other libraries"
# Begins a section that was kept when a run without its measure was published.
EARLIER_RUN = "These figures are from an earlier run."

# The rows of the table: a contender's name in the results, and its name for users.
CLIENTS = {
    "fencelock-python": "**Python**",
    "redis-py": "redis-py",
    "python-redis-lock": "python-redis-lock",
    "fencelock-aio": "**Python, asyncio**",
    "redis-aio": "redis-py, asyncio",
    "fencelock-node": "**Node, native module**",
    "fencelock-node-wasm": "**Node, WebAssembly**",
    "redlock": "redlock",
    "redis-semaphore": "redis-semaphore",
    "fencelock-go-wasm": "**Go, default (WebAssembly)**",
    "fencelock-go": "**Go, with the C library**",
    "redsync": "redsync",
    "redislock": "redislock",
    "fencelock-jvm": "**Java**",
    "redisson": "Redisson",
    "fencelock-ruby": "**Ruby**",
    "redis-rb": "two commands by redis-rb",
    "fencelock-rust-blocking": "**Rust, blocking**",
    "fencelock-rust-async": "**Rust, Tokio**",
    "rslock": "rslock",
    "fencelock-c": "**C**",
    "fencelock-rust-file": "**Rust, blocking, on a file**",
    "fencelock-python-file": "**Python, on a file**",
    "filelock": "filelock",
    "portalocker": "portalocker",
}
# The columns: the title, the measure and its column in the results, and the factor to the unit.
COLUMNS = [
    ("acquire and release, µs", "M1", "p50 µs", 1.0),
    ("hand-over, ms", "M2", "p50 µs", 0.001),
    ("longest wait, ms", "M3", "longest wait ms", 1.0),
    ("locks per second", "M4", "pairs per s", 1.0),
]
LEGEND = {
    "M1": "**Acquire and release** is the median time for a free lock. This is called a *pair*.",
    "M2": "**Hand-over** is the median time from a release until a waiter in another process has "
    "the lock.",
    "M3": "**Longest wait** is that of eight processes which each hold one lock for 1 ms, again "
    "and again.",
    "M4": "**Locks per second** is the rate of one process that uses 1,000 locks at once.",
}


def read_section(page: str, measure: str) -> str:
    """Returns the text below the heading that begins with `measure`. Empty if there is none."""
    found = re.search(rf"^## {measure}\b.*?\n(.*?)(?=^## |\Z)", page, re.MULTILINE | re.DOTALL)
    return found[1].strip() if found else ""


def read_method(page: str, measure: str) -> str:
    """Returns the sentence on the method that was published with a measure's figures, if any."""
    found = re.search(r"^All clients on [^.]*\. (.*)", read_section(page, measure), re.MULTILINE)
    return found[1] if found else ""


def read_earlier_run(page: str, measure: str) -> str:
    """Returns the date and commit of a measure that is older than its page. Empty if it is not."""
    found = re.match(f"{EARLIER_RUN} Measured on ([^,]*)", read_section(page, measure))
    return found[1] if found else ""


def read_rows(page: str, measure: str) -> list[dict[str, str]]:
    """Returns the rows of a measure's table, each by column title. Empty if it wasn't measured."""
    lines = [line for line in read_section(page, measure).splitlines() if line.startswith("|")]
    cells = [[cell.strip() for cell in line.strip("|").split("|")] for line in lines]
    return [dict(zip(cells[0], row, strict=True)) for row in cells[2:]]


def read_column(page: str, measure: str, title: str, factor: float) -> dict[str, float]:
    """Returns one column of a measure's table by contender, for the contenders in CLIENTS."""
    rows = [row for row in read_rows(page, measure) if row["contender"] in CLIENTS]
    return {row["contender"]: float(row[title]) * factor for row in rows}


def read_setup(page: str) -> str:
    """Returns the paragraph that names the run's date, commit, hardware and server."""
    return page.split("\n\n")[1]


def format_figure(value: float) -> str:
    """Rounds away digits that are only noise."""
    if value >= 1000:
        return f"{float(f'{value:.2g}'):,.0f}"
    return f"{value:.0f}" if value >= 10 else f"{value:#.2g}"


def render_overview(page: str) -> str:
    columns = [read_column(page, measure, title, factor) for _, measure, title, factor in COLUMNS]
    lines = [
        read_setup(page),
        "",
        f"![{CHART_DESCRIPTION}](../../bench/results/chart.png)",
        "",
        "| client | " + " | ".join(title for title, *_ in COLUMNS) + " |",
        "|---|" + "---:|" * len(COLUMNS),
    ]
    for name, client in CLIENTS.items():
        cells = [format_figure(column[name]) if name in column else "" for column in columns]
        if any(cells):
            lines.append("| " + " | ".join([client, *cells]) + " |")
    lines.append("")
    for measure, legend in LEGEND.items():
        if read_section(page, measure):
            lines.append(_join("-", legend, read_method(page, measure), _date(page, measure)))
    renewals = [row for row in read_rows(page, "M6") if row["contender"] == "fencelock-python"]
    if renewals:
        lines += ["", _join(_describe_renewal(renewals[0]), _date(page, "M6"))]
    return "\n".join(lines + _drop_in_table(page))


def _join(*sentences: str) -> str:
    return " ".join(filter(None, sentences))


def _date(page: str, measure: str) -> str:
    earlier = read_earlier_run(page, measure)
    return f"This was measured on {earlier}." if earlier else ""


def _drop_in_table(page: str) -> list[str]:
    rows = read_rows(page, "Drop-ins")
    if not rows:
        return []
    title = "A pair by [a drop-in](../migrate/index.md), and by the library that it replaces:"
    lines = ["", title, ""]
    lines += ["| library | its own, µs | drop-in, µs | ratio |", "|---|---:|---:|---:|"]
    for row in rows:
        times = [format_figure(float(row[title])) for title in ("old µs", "drop-in µs")]
        lines.append("| " + " | ".join([row["library"], *times, row["ratio"].split()[0]]) + " |")
    return lines


def _describe_renewal(row: dict[str, str]) -> str:
    leases = int(row["leases"].replace(",", ""))
    client, server = (
        float(row[f"{side} µs per lease and s"]) * leases / 1e6 * 100
        for side in ("client", "server")
    )
    return (
        f"Renewing {leases:,} leases with a TTL of {row['TTL s']} s takes the blocking Python "
        f"client {client:.0f} % of a core, and the server {server:.0f} %."
    )


def updated_performance_page(page: str) -> str:
    """Returns the text of the performance page with the overview of the results page `page`."""
    before, rest = PERFORMANCE_PAGE.read_text(encoding="utf-8").split(BEGIN)
    return f"{before}{BEGIN}\n{render_overview(page)}\n{END}{rest.split(END, 1)[1]}"


if __name__ == "__main__":
    expected = updated_performance_page(RESULTS_PAGE.read_text(encoding="utf-8"))
    if PERFORMANCE_PAGE.read_text(encoding="utf-8") != expected:
        sys.exit(f"{PERFORMANCE_PAGE} differs from bench/results; run bench/run.py --publish")
