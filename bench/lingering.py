"""Compares a lock with `linger` with the standard libraries' mutexes: bench/lingering.py [SECONDS].

M8: the median time of an uncontended acquire and release in one process.
M9: eight processes with eight threads each contend for sections of 10 µs, for SECONDS (default 5).
For comparison, eight threads contend within one process.

Each adapter reads commands. To `pairs COUNT` it replies with the median time. To `sections THREADS
UNTIL` it replies with the number of sections and the longest wait. Times are ns of CLOCK_MONOTONIC.
"""

import shlex
import subprocess
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "scripts"))
from harness.contenders import BENCH, CC, NODE, OUT, ROOT, VENV_PYTHON
from private_server import cargo_build, private_server

PYTHON = [VENV_PYTHON, str(BENCH / "adapters/hot_lock.py")]
RUST = [str(ROOT / "target/release/lingering")]
PAIRS = {
    "Rust": [*RUST, "fencelock"],
    "std::sync::Mutex": [*RUST, "mutex"],
    "C": [str(OUT / "lingering")],
    "Python": [*PYTHON, "fencelock"],
    "Python, `with`": [*PYTHON, "fencelock-with"],
    "threading.Lock": [*PYTHON, "threading"],
    "asyncio": [*PYTHON, "fencelock-aio"],
    "asyncio, `async with`": [*PYTHON, "fencelock-aio-with"],
    "asyncio.Lock": [*PYTHON, "asyncio"],
    "Node": ["node", str(NODE / "lingering.mjs")],
}
PROCESSES, THREADS = 8, 8


def build() -> None:
    cargo_build("--release", "-p", "fencelock-bench", "-p", "fencelock-testserver")
    prefix = OUT / "c"
    install = [str(ROOT / "scripts/install/c-library.sh")]
    subprocess.run(["env", f"PREFIX={prefix}", *install], check=True, stdout=sys.stderr)
    link = f"-I{prefix}/include -L{prefix}/lib -lfencelock -Wl,-rpath,{prefix}/lib"
    sources = [str(BENCH / "adapters/lingering.c"), "-o", str(OUT / "lingering")]
    subprocess.run([*CC, *sources, *shlex.split(link)], check=True)


class Program:
    def __init__(self, command: list[str], url: str) -> None:
        pipe = subprocess.PIPE
        self._process = subprocess.Popen([*command, url], stdin=pipe, stdout=pipe, text=True)

    def send(self, command: str) -> None:
        assert self._process.stdin
        print(command, file=self._process.stdin, flush=True)

    def read_reply(self) -> list[int]:
        assert self._process.stdout
        return [int(number) for number in self._process.stdout.readline().split()]

    def end(self) -> None:
        assert self._process.stdin
        self._process.stdin.close()
        self._process.wait(timeout=30)


def measure_pairs(url: str) -> None:
    print("| M8: a free lock, taken and released | µs |\n| --- | ---: |")
    for name, command in PAIRS.items():
        program = Program(command, url)
        # The first turn warms up a JIT compiler.
        program.send("pairs 20000")
        program.read_reply()
        figures = []
        for _ in range(5):
            program.send("pairs 20000")
            figures += program.read_reply()
        program.end()
        print(f"| {name} | {sorted(figures)[2] / 1000:.2f} |", flush=True)


def measure_contention(
    name: str, command: list[str], url: str, processes: int, seconds: float
) -> None:
    programs = [Program(command, url) for _ in range(processes)]
    for program in programs:
        program.send("pairs 10")
    for program in programs:
        program.read_reply()
    until = time.monotonic_ns() + int(seconds * 1e9)
    for program in programs:
        program.send(f"sections {THREADS} {until}")
    counts, waits = zip(*(program.read_reply() for program in programs), strict=True)
    for program in programs:
        program.end()
    jain = sum(counts) ** 2 / (len(counts) * sum(count * count for count in counts))
    rate, longest = sum(counts) / seconds, max(waits) / 1e6
    print(f"| {name} | {processes} | {rate:,.0f} | {jain:.3f} | {longest:.0f} ms |", flush=True)


def main() -> None:
    seconds = float(sys.argv[1]) if len(sys.argv) > 1 else 5
    build()
    with private_server("release") as url:
        measure_pairs(url)
        print("\n| M9: eight threads each | processes | sections per s | Jain | longest wait |")
        print("| --- | ---: | ---: | ---: | ---: |")
        for name in ("Rust", "Python"):
            measure_contention(name, PAIRS[name], url, PROCESSES, seconds)
            measure_contention(name, PAIRS[name], url, 1, seconds)
        for name in ("std::sync::Mutex", "threading.Lock"):
            measure_contention(name, PAIRS[name], url, 1, seconds)


if __name__ == "__main__":
    main()
