"""Derives the overview in docs/reference/performance.md from the results page.

Run as a program, it checks that the published overview matches the published results page.
"""

import re
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

ROOT = Path(__file__).resolve().parents[2]
PERFORMANCE_PAGE = ROOT / "docs/reference/performance.md"
RESULTS_PAGE = ROOT / "bench/results/results.md"
OTHER_RESULTS = ROOT / "bench/results/other.md"
BEGIN, END = "<!-- results: bench/run.py --publish -->", "<!-- end of results -->"
CHART_DESCRIPTION = "The time to acquire and release, and to hand over, beside other libraries"
# Begins a section that was kept when a run without its measure was published.
EARLIER_RUN = "These figures are from an earlier run."
# A page without this sentence has figures of cold code, which no later page may keep.
WARM = "Every JIT compiler is warmed up before each measure."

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
    return {
        row["contender"]: float(row[title]) * factor for row in rows if row.get(title, "-") != "-"
    }


def read_setup(page: str) -> str:
    """Returns the paragraph that names the run's date, commit, hardware and server."""
    return page.split("\n\n")[1]


def format_figure(value: float) -> str:
    """Rounds away digits that are only noise."""
    if value >= 1000:
        return f"{float(f'{value:.2g}'):,.0f}"
    return f"{value:.0f}" if value >= 10 else f"{value:#.2g}"


class Column(NamedTuple):
    title: str
    measure: str
    sources: tuple[str, ...]
    """The titles of the measure's columns whose figures make a cell."""
    format: Callable[[float], str]
    legend: str

    def cells(self, page: str) -> dict[str, str]:
        columns = [read_column(page, self.measure, source, 1.0) for source in self.sources]
        return {
            name: " / ".join(self.format(column[name]) for column in columns) for name in columns[0]
        }


COLUMNS = [
    Column(
        "pair, µs", "M1", ("p50 µs",), format_figure,
        "**pair**: how long it takes to acquire and release a free lock. Redis runs on the same "
        "machine.",
    ),
    Column(
        "over a network, ms", "M12", ("p50 µs",), lambda us: f"{us / 1000:.2f}",
        "**over a network**: the time to acquire and release through a proxy. The proxy adds 0.5 "
        "ms to each round trip.",
    ),
    Column(
        "server, µs", "M1", ("server µs",), format_figure,
        "**server**: how much processor time Redis needs to grant and release one lock, without "
        "batching.",
    ),
    Column(
        "hand-over, ms", "M2", ("p50 µs",), lambda us: format_figure(us / 1000),
        "**hand-over**: the time from a release until a waiter in another process has the lock.",
    ),
    Column(
        "longest wait, ms", "M3", ("longest wait ms",), format_figure,
        "**longest wait**: eight processes compete for one lock. Each process holds the lock for "
        "1 ms at a time. The benchmark lasts 800 ms, so a wait of nearly 800 ms means that one "
        "process waited the whole time.",
    ),
    Column(
        "locks per second", "M4", ("pairs per s",), format_figure,
        "**locks per second**: the throughput of one process that uses 1,000 locks at once.",
    ),
    Column(
        "connections", "M13", ("one caller", "100 waiters"), lambda count: f"{count:.0f}",
        "**connections**: how many connections a client opens: first with one busy caller, then "
        "with 100 waiting callers.",
    ),
]  # fmt: skip


def render_overview(page: str) -> str:
    columns = {column: figures for column in COLUMNS if (figures := column.cells(page))}
    lines = [
        _join(read_setup(page), WARM if WARM in page else ""),
        "",
        f"![{CHART_DESCRIPTION}](../../bench/results/chart.png)",
        "",
        "| client | " + " | ".join(column.title for column in columns) + " |",
        "|---|" + "---:|" * len(columns),
    ]
    for name, client in CLIENTS.items():
        cells = [column.get(name, "") for column in columns.values()]
        if any(cells):
            lines.append("| " + " | ".join([client, *cells]) + " |")
    legends = [_join("-", column.legend, _date(page, column.measure)) for column in columns]
    trips = [row for row in read_rows(page, "M12") if row["contender"] == "trip"]
    if trips and any(column.measure == "M12" for column in columns):
        unconfirmed, confirmed = _read_trips_per_section()
        legends.insert(
            [column.measure for column in columns].index("M12") + 1,
            f"- **One round trip** through that proxy took {float(trips[0]['p50 µs']) / 1000:.2f} "
            "ms. Acquiring and releasing a lock "
            f"[takes](../../bench/results/other.md#at-a-distance) {confirmed} times as long. With "
            f"`confirm_release=False`, the factor is {unconfirmed}.",
        )
    lines += ["", *legends]
    renewals = [row for row in read_rows(page, "M6") if row["contender"] == "fencelock-python"]
    if renewals:
        lines += ["", _join(_describe_renewal(renewals[0]), _date(page, "M6"))]
    return "\n".join(lines)


def _read_trips_per_section() -> list[str]:
    """Returns the round trips of a critical section without `confirm_release`, and with it."""
    section = read_section(OTHER_RESULTS.read_text(encoding="utf-8"), "At a distance")
    return re.findall(r"\d\.\d to \d\.\d", section)


def _join(*sentences: str) -> str:
    return " ".join(filter(None, sentences))


def _date(page: str, measure: str) -> str:
    earlier = read_earlier_run(page, measure)
    return f"This was measured on {earlier}." if earlier else ""


def _describe_renewal(row: dict[str, str]) -> str:
    leases = int(row["leases"].replace(",", ""))
    client, server = (
        float(row[f"{side} µs per lease and s"]) * leases / 1e6 * 100
        for side in ("client", "server")
    )
    return (
        f"The synchronous Python client needs {client:.0f} % of a core to keep renewing {leases:,} "
        f"leases with a TTL of {row['TTL s']} s. Redis needs {server:.0f} % of a core for these "
        "renewals."
    )


def updated_performance_page(page: str) -> str:
    """Returns the text of the performance page with the overview of the results page `page`."""
    before, rest = PERFORMANCE_PAGE.read_text(encoding="utf-8").split(BEGIN)
    return f"{before}{BEGIN}\n{render_overview(page)}\n{END}{rest.split(END, 1)[1]}"


if __name__ == "__main__":
    expected = updated_performance_page(RESULTS_PAGE.read_text(encoding="utf-8"))
    if PERFORMANCE_PAGE.read_text(encoding="utf-8") != expected:
        sys.exit(f"{PERFORMANCE_PAGE} differs from bench/results; run bench/run.py --publish")
