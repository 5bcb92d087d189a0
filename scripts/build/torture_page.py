"""Writes the results of torture runs to conformance/torture/results.md: torture_page.py REPORT…

Each report comes from `make torture REPORT=FILE`. The table and figures between the markers are
replaced, using only these reports. PostgreSQL has a table of its own, as its runs
have other faults and one more check. A table for which no report is given stays as it is.
"""

from __future__ import annotations

import json
import sys
from collections import Counter
from pathlib import Path
from typing import Any

PAGE = Path(__file__).resolve().parents[2] / "conformance" / "torture" / "results.md"
BEGIN, END = "<!-- results: scripts/build/torture_page.py -->", "<!-- end of results -->"
BEGIN_POSTGRES = "<!-- results on PostgreSQL: scripts/build/torture_page.py -->"

Report = dict[str, Any]


def seconds(ns: int) -> str:
    return f"{ns / 1e9:.2f} s"


def row(name: str, reports: list[Report]) -> str:
    def total(key: str) -> int:
        return sum(report[key] for report in reports)

    worst = max(
        (report["worst_recovery"] for report in reports if report["worst_recovery"]),
        key=lambda recovery: int(recovery["took_ns"]),
    )
    recovery = f"{seconds(worst['took_ns'])} of {seconds(worst['bound_ns'])} ({worst['after']})"
    cells = [
        name,
        f"{total('seconds') / 60:.0f}",
        " ".join(str(report["seed"]) for report in reports),
        f"{total('operations'):,}",
        f"{total('grants'):,}",
        f"{sum(sum(report['faults'].values()) for report in reports):,}",
        str(total("overlaps_inside")),
        f"{total('overlaps_outside')}; {total('overlaps_refused')}; {total('overlaps_accepted')}",
        f"{total('refused_old')}; {total('lost_updates_unfenced')}",
        recovery,
        str(sum(len(report["violations"]) for report in reports)),
    ]
    return "| " + " | ".join(cells) + " |"


def results(reports: list[Report]) -> str:
    by_server: dict[str, list[Report]] = {}
    for report in reports:
        by_server.setdefault(report["server"], []).append(report)
    lines = [
        "| on | minutes | seeds | operations | grants | faults | overlaps within the"
        " assumptions | outside: all; an older holder's write was rejected; was accepted"
        " | old tokens rejected; updates lost without the check | longest recovery | violations |",
        "|" + "---|" * 11,
        *(row(server, server_reports) for server, server_reports in by_server.items()),
        *([row("all", reports)] if len(by_server) > 1 else []),
    ]
    faults: Counter[str] = Counter()
    losses: Counter[str] = Counter()
    for report in reports:
        faults.update(report["faults"])
        losses.update(report["losses"])
    fault_counts = ", ".join(f"{kind} {count}" for kind, count in sorted(faults.items()))
    reasons = ", ".join(f"{reason} {count}" for reason, count in sorted(losses.items()))
    commits = " ".join(sorted({f"{report['version']} ({report['commit']})" for report in reports}))
    late = max(report["worst_telling_ns"] for report in reports)
    lines += [
        "",
        f"Faults by kind: {fault_counts}.",
        "",
        f"Holders notified of a loss: {reasons}; without renewal at most {seconds(late)} after the"
        f" deadline ({sum(report['ends'] for report in reports):,} checked). Grants checked for"
        f" their order: {sum(report['orders'] for report in reports):,}; recoveries checked:"
        f" {sum(report['recoveries'] for report in reports):,}. fencelock {commits}.",
    ]
    return "\n".join(lines)


def main() -> None:
    reports = [json.loads(Path(name).read_text()) for name in sys.argv[1:]]
    if not reports:
        sys.exit(__doc__)
    tables: dict[str, list[Report]] = {}
    for report in reports:
        begin = BEGIN_POSTGRES if report["server"].startswith("PostgreSQL") else BEGIN
        tables.setdefault(begin, []).append(report)
    for begin, table_reports in tables.items():
        before, rest = PAGE.read_text().split(begin)
        after = rest.split(END, 1)[1]
        PAGE.write_text(f"{before}{begin}\n{results(table_reports)}\n{END}{after}")


if __name__ == "__main__":
    main()
