"""Runs the simulator on each backend, and writes conformance/sim/results.md: sim_page.py [SECONDS]

SECONDS is the time for each backend, 60 by default. If a seed fails, the simulator's report is
printed, and the page stays as it is.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from datetime import UTC, datetime
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "conformance" / "sim" / "results.md"
SIM = [str(Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "sim", "sim"))]
SUMMARY = re.compile(r"seeds from (\d+),.*\n(\d+) runs with (\d+) leases in .*; (\d+) failed")

HEADER = """# Results of the simulator

[The README](README.md) says what is simulated and checked. \
`scripts/build/sim_page.py {seconds}` wrote this page on {date}, from commit `{commit}`.

Each run is one seed: a simulated minute with 5 to 11 faults. The search took {seconds} s for each \
backend, and went upwards from a random seed. `make sim BACKEND=… SEED=…` repeats a run.

| backend | first seed | runs | leases | failed |
|---|---|---|---|---|
"""


def run(command: list[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)


def list_backends() -> list[str]:
    usage = run([*SIM, "--help"]).stderr
    listed = re.search(r"^backends: (.*)", usage, re.MULTILINE)
    if not listed:
        sys.exit(usage)
    return listed[1].split(", ")


def search(backend: str, seconds: int) -> str:
    """Runs seeds on a backend, and returns its row of the table. Exits if a seed fails."""
    result = run([*SIM, "--backend", backend, "--seconds", str(seconds)])
    summary = SUMMARY.search(result.stdout)
    if result.returncode or not summary:
        sys.exit(result.stdout + result.stderr)
    seed, runs, leases, failed = map(int, summary.groups())
    row = f"| {backend} | {seed} | {runs:,} | {leases:,} | {failed} |\n"
    print(row, end="", flush=True)
    return row


def main() -> None:
    argument = sys.argv[1] if len(sys.argv) > 1 else "60"
    if not argument.isdecimal() or int(argument) == 0:
        sys.exit(__doc__)
    # The tests build the same tier, so the simulator need not be compiled again.
    subprocess.run([sys.executable, ROOT / "scripts/build/workspace.py", "searches"], check=True)
    commit = run(["git", "rev-parse", "--short", "HEAD"]).stdout.strip()
    rows = [search(backend, int(argument)) for backend in list_backends()]
    header = HEADER.format(seconds=argument, date=datetime.now(UTC).date(), commit=commit)
    PAGE.write_text(header + "".join(rows))


if __name__ == "__main__":
    main()
