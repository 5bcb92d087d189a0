"""Times a pair in Python programs with Django or SQLAlchemy, beside valkey-py."""

import argparse
import json
import subprocess
import sys
from contextlib import nullcontext
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "scripts"))
from harness.contenders import BENCH, VENV_PYTHON
from private_server import cargo_build, private_server

FRAMEWORKS = {"none": "no framework", "django": "Django", "sqlalchemy": "SQLAlchemy"}

type Times = list[float]
"""The time and the CPU time of one call, in µs."""


def print_row(title: str, ours: Times, theirs: Times) -> None:
    cells = (f"{a:.0f} | {b:.0f} | {a / b:.2f}" for a, b in zip(ours, theirs, strict=True))
    print(f"| {title} | {' | '.join(cells)} |", flush=True)


def subtract(times: Times, others: Times) -> Times:
    return [one - other for one, other in zip(times, others, strict=True)]


def report(framework: str, url: str, rounds: int) -> None:
    command = [VENV_PYTHON, str(BENCH / "adapters/frameworks_py.py"), framework, url, str(rounds)]
    figures: dict[str, Times] = json.loads(subprocess.check_output(command))
    title = FRAMEWORKS[framework]
    for scope in ("with", "async with"):
        ours, theirs = figures[f"fencelock: {scope}"], figures[f"valkey-py: {scope}"]
        print_row(f"{title}: `{scope}`", ours, theirs)
    if alone := figures.get("transaction"):
        ours = subtract(figures["fencelock: inside"], alone)
        theirs = subtract(figures["valkey-py: inside"], alone)
        print_row(f"{title}: `with`, inside a transaction", ours, theirs)
        print_row(f"{title}: a transaction without a lock", alone, figures["without hooks"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=15, help="timed rounds (default 15)")
    parser.add_argument("--url", help="a Redis to use, instead of a private one")
    options = parser.parse_args()
    if options.url is None:
        cargo_build("--release", "-p", "fencelock-testserver")
    print("| µs | fencelock | valkey-py | ratio | CPU: fencelock | valkey-py | ratio |")
    print(f"| --- |{' ---: |' * 6}")
    with nullcontext(options.url) if options.url else private_server("release") as url:
        for framework in FRAMEWORKS:
            report(framework, url, options.rounds)


if __name__ == "__main__":
    main()
