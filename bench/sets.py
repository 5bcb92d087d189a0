"""Compares sets of locks, free and contended, with redlock and Redisson's MultiLock.

.venv/bin/python bench/sets.py takes at most three minutes, and prints Markdown tables. It uses the
packages in node/, and of FENCELOCK_BENCH_PYTHON or .venv. bench/README.md has the method.

Its adapters get the number of clients and the URL as arguments, and answer `hello` and:

    free PREFIX SIZE UNTIL HOLD_MS         one client takes sets of new names
    contended PREFIX SIZE UNTIL HOLD_MS    all clients take the same set

Each client takes at least one set, and starts no other after UNTIL. The reply has four times for
each set: the call and the return of its acquire, and of its release.
"""

import argparse
import itertools
import os
import random
import shlex
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from statistics import median
from typing import Literal, NamedTuple

from harness import contenders, pinned
from harness.adapter_process import AdapterProcess, ContenderError, ContenderTimeoutError
from harness.contenders import BENCH, OUT, Contender, read_profile
from harness.figures import ratio, ratio_cell, row, table_header
from harness.proxy import Proxy
from harness.sections import Section, overlaps
from harness.server import Server
from harness.tools import Tool

Kind = Literal["free", "contended"]

ROUND_TRIP_MS = 5
CLIENTS = 4
HOLD_MS = 2
MAX_COMPARED_SIZE = 1000
TURN_S: dict[Kind, float] = {"free": 0.1, "contended": 0.4}
TURN_LIMIT_S = 50
CASE_BUDGET_S = 4
RUN_LIMIT_S = 170
BASELINE = "redlock"


def make_redisson(name: str, variant: str) -> Contender:
    source = BENCH / "adapters/redisson-sets"
    out = OUT / source.name
    classes = f"{out}:{out}/dependency/*"
    fetch = ["mvn", "--quiet", "--batch-mode", "--file", str(source)]
    javac = ["javac", "-cp", classes, "-d", str(out), str(source / "RedissonSets.java")]
    build = ["sh", "-c", f"{shlex.join(fetch)} && {shlex.join(javac)}"]
    needs = (Tool("javac", ("--version",), (25,)), Tool("mvn"))
    command = ["java", "-cp", classes, "RedissonSets", variant]
    return Contender(name, "", command, build, needs=needs)


RIVALS = [
    contenders.node(BASELINE, "", "sets.mjs", "redlock"),
    make_redisson("redisson", "locks"),
    make_redisson("redisson-group", "group"),
]
OURS = [
    contenders.python("fencelock-python", "", "sets_py.py"),
    contenders.node("fencelock-node", "", "sets.mjs", "fencelock"),
    contenders.node("redlock-drop-in", "", "sets.mjs", "drop-in"),
]


class Sample(NamedTuple):
    """One set's moments in ns: acquire called and returned, release called and returned."""

    requested: int
    acquired: int
    released: int
    ended: int


Turn = list[Sample]


@dataclass
class Case:
    """One row of a table."""

    kind: Kind
    size: int
    library: Contender
    turns: list[Turn] = field(default_factory=list)
    failure: str | None = None

    def is_finished(self) -> bool:
        return self.failure is not None or sum(map(duration_s, self.turns)) > CASE_BUDGET_S

    def ms_per_set(self) -> list[float]:
        """Returns a figure for each turn."""
        if self.kind == "contended":
            return [1000 * duration_s(turn) / len(turn) for turn in self.turns]
        return self.median_ms(lambda sample: sample.ended - sample.requested)

    def median_ms(self, span_ns: Callable[[Sample], int]) -> list[float]:
        return [median(map(span_ns, turn)) / 1e6 for turn in self.turns]


def duration_s(turn: Turn) -> float:
    return (max(s.ended for s in turn) - min(s.requested for s in turn)) / 1e9


def parse_turn(words: Sequence[str]) -> Turn:
    turn = [Sample(*map(int, words[i : i + 4])) for i in range(0, len(words), 4)]
    if overlaps(Section(s.acquired, s.released, s.requested) for s in turn):
        raise ContenderError("two holders overlapped")
    return turn


class OutOfTimeError(Exception):
    """The run has reached RUN_LIMIT_S, which is no contender's failure."""


class Runner:
    """Keeps a warm process for each library, and replaces it after a failure."""

    def __init__(self, proxy: Proxy, core: int, deadline: float) -> None:
        self._proxy = proxy
        self._core = core
        self._deadline = deadline
        self._processes: dict[str, AdapterProcess] = {}
        self._turn_numbers = itertools.count()

    def measure(self, case: Case) -> None:
        name = case.library.name
        try:
            if name not in self._processes:
                self._start(case.library)
            hold_ms = HOLD_MS if case.kind == "contended" else 0
            case.turns.append(self._run(name, case.kind, case.size, TURN_S[case.kind], hold_ms))
        except ContenderError as error:
            is_timeout = isinstance(error, ContenderTimeoutError)
            if is_timeout and time.monotonic() >= self._deadline:
                raise OutOfTimeError from error
            case.failure = f"timed out after {TURN_LIMIT_S} s" if is_timeout else "failed"
            print(f"error: {name}, {case.size:,} {case.kind}: {error}", file=sys.stderr)
            self.stop(name)

    def stop(self, name: str) -> None:
        if process := self._processes.pop(name, None):
            process.kill()
            with suppress(BrokenPipeError):  # It ended before it had read a request.
                process.stop()

    def _start(self, library: Contender) -> None:
        command = [*library.command, str(CLIENTS), self._proxy.url]
        self._proxy.set_round_trip(0)
        try:
            self._processes[library.name] = AdapterProcess(command, self._core, self._limit_s())
            for kind in TURN_S:
                self._run(library.name, kind, 10, 3 if command[0] == "java" else 1, hold_ms=0)
        finally:
            self._proxy.set_round_trip(ROUND_TRIP_MS)

    def _run(self, name: str, kind: Kind, size: int, seconds: float, hold_ms: int) -> Turn:
        process = self._processes[name]
        until = time.monotonic_ns() + int(seconds * 1e9)
        process.send(f"{kind} set-{next(self._turn_numbers)} {size} {until} {hold_ms}")
        return parse_turn(process.read_reply(limit_s=self._limit_s()))

    def _limit_s(self) -> float:
        if (left := self._deadline - time.monotonic()) <= 0:
            raise OutOfTimeError
        return min(left, TURN_LIMIT_S)


def format_figures(case: Case, baseline: Case | None) -> list[str]:
    if case.failure or not case.turns:
        return [case.failure or "not measured: out of time", "-", "-", "-"]
    times = case.ms_per_set()
    others = baseline.ms_per_set() if baseline and not baseline.failure else []
    relative = ratio_cell(ratio(times[: len(others)], others[: len(times)]))
    acquire = median(case.median_ms(lambda s: s.acquired - s.requested))
    if case.kind == "free":
        last = median(case.median_ms(lambda s: s.ended - s.released))
    else:
        last = max(s.acquired - s.requested for turn in case.turns for s in turn) / 1e6
    return [f"{median(times):,.1f}", relative, f"{acquire:,.1f}", f"{last:,.1f}"]


def print_table(kind: Kind, all_cases: Sequence[Case]) -> None:
    cases = [case for case in all_cases if case.kind == kind]
    baselines = {case.size: case for case in cases if case.library.name == BASELINE}
    spans = ("acquire", "release") if kind == "free" else ("median wait", "longest wait")
    header = table_header("library", "locks", "per set", f"ratio to {BASELINE}", *spans, "turns")
    print(f"\n## {kind.capitalize()} sets\n", *header, sep="\n")
    for case in cases:
        figures = format_figures(case, baselines.get(case.size))
        print(row(case.library.name, f"{case.size:,}", *figures, str(len(case.turns))))


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    names = [library.name for library in RIVALS + OURS]
    parser.add_argument("--only", nargs="+", choices=names, default=names)
    parser.add_argument("--sizes", nargs="+", type=int, default=[2, 10, 100, 1000, 10_000])
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    if min(*args.sizes, args.rounds) <= 0:
        parser.error("all numbers must be positive")
    if len(pinned.ALLOWED) < 2:
        parser.error("this needs two cores, as the proxy takes one")
    return args


def main() -> None:
    args = parse_arguments()
    deadline = time.monotonic() + RUN_LIMIT_S
    load = os.getloadavg()[0]
    libraries = [library for library in RIVALS + OURS if library.name in args.only]
    missing = contenders.find_missing_toolchains(libraries)
    missing |= contenders.build([library for library in libraries if library.name not in missing])
    cases = [
        Case(kind, size, library, failure="not built" if library.name in missing else None)
        for kind, size, library in itertools.product(TURN_S, args.sizes, libraries)
        if size <= MAX_COMPARED_SIZE or (kind == "free" and library in OURS)
    ]
    *cores, proxy_core = sorted(pinned.ALLOWED)
    with ExitStack() as stack, suppress(OutOfTimeError):
        server = Server("redis-server", cores[0])
        stack.callback(server.stop)
        proxy = Proxy(server, proxy_core)
        stack.callback(proxy.stop)
        runner = Runner(proxy, cores[-1], deadline)
        for library in libraries:
            stack.callback(runner.stop, library.name)
        for number in range(args.rounds):
            print(f"round {number + 1} of {args.rounds}", file=sys.stderr)
            # Turns that are compared are neighbours. The slowest, large contended sets, come last.
            for case in sorted(cases, key=lambda c: (c.kind != "free", c.size, random.random())):
                if not case.is_finished():
                    runner.measure(case)
    python = read_profile(contenders.PYTHON_STAMP)
    node = read_profile(contenders.NODE_STAMP)
    print(
        f"{server.kind} {server.version} at a round trip of {ROUND_TRIP_MS} ms."
        f" Cores: {len(pinned.ALLOWED)}, load before: {load:.1f}."
        f" fencelock's builds: Python ({python}), Node ({node}).\n\n"
        "Times are in ms, and a ratio below 1 is faster."
        f" {CLIENTS} clients take a contended set, and hold it for {HOLD_MS} ms."
    )
    for kind in TURN_S:
        print_table(kind, cases)
    for name, reason in missing.items():
        print(f"error: {name}: {reason}", file=sys.stderr)
    sys.exit(any(case.failure or not case.turns for case in cases))


if __name__ == "__main__":
    main()
