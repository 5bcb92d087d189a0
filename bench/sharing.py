"""Compares shared locks and semaphores with other libraries', in sections per second.

bench/sharing.py [ROUNDS]. One process runs 1,000 readers on one lock, or 100 callers on ten slots.
Contenders take turns, and the table has the medians. Then 100 processes, with one caller each,
share ten slots. They are too many to warm up, so that figure is marked as cold.
"""

from __future__ import annotations

import statistics
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "scripts"))
from harness.contenders import BENCH, NODE, java
from private_server import cargo_build, private_server


def _java(*what: str) -> list[str]:
    return java("", "", "Sharing", *what).command


def _node(library: str) -> list[str]:
    return ["node", str(NODE / "sharing.mjs"), library]


READERS = "1000 10"
SLOTS = "100 20"
# These rounds give the JIT compilers at least 20,000 sections, and are not counted.
WARM_ROUNDS = 10
CONTENDERS = {
    "1,000 readers, fencelock (Java)": (_java("fencelock", "readers"), READERS),
    "1,000 readers, Redisson's RReadWriteLock": (_java("redisson", "readers"), READERS),
    "ten slots, fencelock (Java)": (_java("fencelock", "slots"), SLOTS),
    "ten slots, Redisson's RPermitExpirableSemaphore": (
        _java("redisson", "slots"),
        SLOTS,
    ),
    "ten slots, fencelock (Node)": (_node("fencelock"), SLOTS),
    "ten slots, redis-semaphore": (_node("redis-semaphore"), SLOTS),
}


def measure_across_processes(library: str, url: str) -> float:
    """Returns the sections per second of 100 processes that share ten slots."""
    count, rounds = 100, 40
    running = [
        subprocess.Popen(
            [*_node(library), url], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        for _ in range(count)
    ]

    def run_in_all(sections: int) -> float:
        begun = time.monotonic()
        for process in running:
            assert process.stdin
            process.stdin.write(f"1 {sections}\n")
            process.stdin.flush()
        for process in running:
            assert process.stdout
            process.stdout.readline()
        return time.monotonic() - begun

    run_in_all(1)  # Waits until all processes have connected.
    taken = run_in_all(rounds)
    for process in running:
        assert process.stdin
        process.stdin.close()
        process.wait(timeout=30)
    return count * rounds / taken


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 7
    cargo_build("-p", "fencelock-testserver")
    subprocess.run(java("", "", "Sharing").build or [], cwd=BENCH.parent, check=True)
    with private_server("debug") as url:
        running = {
            name: subprocess.Popen(
                [*command, url],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            for name, (command, _) in CONTENDERS.items()
        }
        figures: dict[str, list[int]] = {name: [] for name in running}
        for turn in range(WARM_ROUNDS + rounds):
            for name, process in running.items():
                assert process.stdin and process.stdout
                process.stdin.write(CONTENDERS[name][1] + "\n")
                process.stdin.flush()
                figure = int(process.stdout.readline())
                if turn >= WARM_ROUNDS:
                    figures[name].append(figure)
        for process in running.values():
            assert process.stdin
            process.stdin.close()
            process.wait(timeout=30)
    print("| sections per second | median | all |\n| --- | ---: | ---: |")
    for name, rates in figures.items():
        low, high = min(rates), max(rates)
        print(f"| {name} | {statistics.median(rates):.0f} | {low} to {high} |")
    with private_server("debug") as url:
        for library in ("fencelock", "redis-semaphore"):
            rate = measure_across_processes(library, url)
            print(f"| ten slots under 100 cold processes, {library} | {rate:.0f} | |")


if __name__ == "__main__":
    main()
