"""Compares fencelock with advisory locks and ShedLock on PostgreSQL, and prints Markdown tables.

It takes 5 minutes at most, and runs no cargo: see "On PostgreSQL" in bench/README.md.
"""

import argparse
import os
import random
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from statistics import median

from harness import pinned
from harness.adapter_process import ContenderError
from harness.contenders import Contender, build, find_missing_toolchains
from harness.figures import percentile, row, table_header
from harness.participant import Participant
from harness.postgres import contenders, long_transaction, turns
from harness.postgres.contenders import ADVISORY, CHECKS, FLOOR, PYTHON, RUST
from harness.postgres.server import Postgres
from harness.postgres.turns import PROCESSES, TTL_S, WAITERS
from harness.warming import warm_up

SERVER_CORE, CLIENT_CORE = min(pinned.ALLOWED), max(pinned.ALLOWED)
LIMIT_S = 295
LEAST_ROUNDS = 3
# Twenty processes of Java or of ActiveRecord take too long to start and to warm up.
MULTI_PROCESS = (RUST, PYTHON, ADVISORY)
LEASES = ((RUST, 10_000), (PYTHON, 10_000), (RUST, 100_000))


class Run:
    """The running contenders, and the reason why each failed one dropped out."""

    def __init__(self, server: Postgres, quick: bool, failed: dict[str, str]) -> None:
        self.server = server
        self.quick = quick
        self.failed = failed
        self.end = time.monotonic() + LIMIT_S
        self.participants: dict[str, Participant] = {}

    def enter(self, contender: Contender, url: str, processes: int) -> None:
        participant = Participant(contender, [*contender.command, url], CLIENT_CORE, [])
        self.participants[contender.name] = participant
        self.attempt(contender.name, lambda participant: participant.grow(processes))
        self.attempt(contender.name, lambda participant: warm_up(participant, "handoff", "crowd"))

    def leave(self, names: Iterable[str]) -> None:
        for name in list(names):
            self.participants.pop(name).shrink(0)

    def attempt[Turn](self, name: str, turn: Callable[[Participant], Turn]) -> Turn | None:
        """Runs one turn. A contender that fails leaves the run, and the others continue."""
        if name not in self.participants:
            return None
        try:
            return turn(self.participants[name])
        except ContenderError as failure:
            self.failed[name] = str(failure)
            self.leave([name])
            return None

    def run_rounds[Turn](
        self, names: Iterable[str], turn: Callable[[Participant], Turn], seconds: float
    ) -> dict[str, list[Turn]]:
        """Runs as many rounds as fit, each shuffled so that noise affects all alike."""
        done: dict[str, list[Turn]] = {name: [] for name in names}
        start, rounds = time.monotonic(), 0
        least, seconds = (1, 0) if self.quick else (LEAST_ROUNDS, seconds)
        while rounds < least or (time.monotonic() - start) * (rounds + 1) / rounds < seconds:
            for name in random.sample(list(done), len(done)):
                if (result := self.attempt(name, turn)) is not None:
                    done[name].append(result)
            rounds += 1
            if time.monotonic() > self.end:
                sys.exit(f"this machine is too slow or too busy for a run of {LIMIT_S} s")
        print(f"{rounds} rounds; {self.end - time.monotonic():.0f} s are left", file=sys.stderr)
        return {name: results for name, results in done.items() if name in self.participants}

    def locks(self) -> list[str]:
        return [name for name in self.participants if name != FLOOR]

    def description(self, name: str) -> str:
        return self.participants[name].contender.description


def ms(nanos: float) -> str:
    """Formats ns as milliseconds, with fewer decimals for larger values."""
    return f"{nanos / 1e6:.{3 if nanos < 1e6 else 2 if nanos < 1e7 else 0}f}"


def median_of_rounds(rounds: Sequence[list[int]]) -> float:
    return median(median(samples) for samples in rounds)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    print("", *table_header(*heads), *(row(*cells) for cells in rows), sep="\n", flush=True)


def pairs_on(core: int) -> Callable[[Participant], list[int]]:
    def turn(participant: Participant) -> list[int]:
        participant.pin_to(core)
        return turns.pairs(participant)

    return turn


def pairs(run: Run) -> None:
    together = run.run_rounds(run.participants, pairs_on(SERVER_CORE), 4)
    apart = run.run_rounds(run.participants, pairs_on(CLIENT_CORE), 4)
    table(
        ["acquire and release, ms", "on the server's core", "on another core"],
        (
            [
                run.description(name),
                ms(median_of_rounds(together[name])),
                ms(median_of_rounds(apart[name])),
            ]
            for name in apart
        ),
    )


def hand_offs(run: Run) -> None:
    rows = []
    for name, rounds in run.run_rounds(run.locks(), turns.hand_offs, 14).items():
        samples = [sample for samples in rounds for sample in samples]
        p50, p95 = (ms(percentile(samples, percent)) for percent in (50, 95))
        rows.append([run.description(name), p50, p95, str(len(samples))])
    table(["hand-off to another process, ms", "median", "p95", "samples"], rows)


def drained_cells(rounds: Sequence[turns.DrainResult] | None) -> list[str]:
    if rounds is None:
        return ["-", "-"]
    counts = sorted(drained.overtaken for drained in rounds)
    order = f"{counts[0]} to {counts[-1]}" if counts[0] != counts[-1] else str(counts[0])
    return [ms(median(drained.hand_off for drained in rounds)), order]


def start_waiter_processes(participant: Participant) -> None:
    """Starts more processes, and runs an untimed turn in which they open their connections."""
    participant.grow(PROCESSES + 1)
    turns.drain(participant, PROCESSES)


def waiters(run: Run) -> None:
    in_one = run.run_rounds(run.locks(), lambda participant: turns.drain(participant, 1), 20)
    descriptions = {name: run.description(name) for name in in_one}
    run.leave(run.participants.keys() - set(MULTI_PROCESS))
    for name in MULTI_PROCESS:
        run.attempt(name, start_waiter_processes)
    spread = run.run_rounds(
        run.participants, lambda participant: turns.drain(participant, PROCESSES), 8
    )
    for participant in run.participants.values():
        participant.shrink(1)
    heads = ["in one process", "out of order", f"in {PROCESSES} processes", "out of order"]
    table(
        [f"{WAITERS} waiters, ms for each hand-off", *heads],
        (
            [description, *drained_cells(in_one[name]), *drained_cells(spread.get(name))]
            for name, description in descriptions.items()
        ),
    )


def checks(run: Run) -> None:
    writers = contenders.writers()
    url = run.server.new_database()
    for writer in writers:
        run.enter(writer, url, processes=1)
    done = run.run_rounds((writer.name for writer in writers), turns.pairs, 5)
    run.leave(done)

    def cells(check: str, synchronous: str) -> list[str]:
        own, plain = done.get(f"{check}-{synchronous}"), done.get(f"none-{synchronous}")
        if not own or not plain:
            return ["-", "-"]
        # The difference is taken round by round, so that a slow stretch of the disk cancels out.
        added = median(median(a) - median(b) for a, b in zip(own, plain, strict=True))
        return [ms(median_of_rounds(own)), "" if own is plain else f"{added / 1e6:+.3f}"]

    heads = ["commit waits for the disk", "added", "`synchronous_commit=off`", "added"]
    table(
        ["transaction with one `UPDATE`, ms", *heads],
        (
            [description, *cells(check, "on"), *cells(check, "off")]
            for check, description in CHECKS.items()
        ),
    )


def long_transactions(run: Run) -> None:
    timed, between = (20, 20) if run.quick else (400, 3_000)
    rows = []
    for description, workload in long_transaction.WORKLOADS.items():
        usual, late = long_transaction.measure(run.server, workload, timed, between)
        rows.append([description, ms(usual), ms(late), f"{late / usual:.2f}"])
    heads = ["as usual", f"after {between:,} rounds in a long transaction", "ratio"]
    table(["the server's processor time for an acquire and release, ms", *heads], rows)


def renewals(run: Run) -> None:
    rows = []
    for name, leases in [(RUST, 1_000)] if run.quick else LEASES:
        if name not in run.participants:
            continue
        what = f"{leases:,} leases, {run.description(name)}"
        try:
            renewed = turns.renew(run.participants[name], run.server, leases, run.end)
        except ContenderError as failure:
            run.failed[what] = str(failure)
            continue
        shares = (f"{share * 100:.1f} %" for share in (renewed.server, renewed.client))
        each_us = renewed.server * TTL_S / 3 / leases * 1e6
        rows.append([what, *shares, f"{each_us:.0f}", str(renewed.lost)])
        if renewed.lost:
            run.failed[what] = f"{renewed.lost} were lost"
    heads = ["server, of a core", "client, of a core", "server, µs for each renewal", "lost"]
    table([f"renewal with a TTL of {TTL_S} s", *heads], rows)


# The renewals are last, as they leave many rows behind.
MEASURES = {
    "pair": pairs,
    "hand-off": hand_offs,
    "waiters": waiters,
    "check": checks,
    "long-transaction": long_transactions,
    "renewal": renewals,
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quick", action="store_true", help="one round: does everything work?")
    parser.add_argument("--no-build", action="store_true", help="run no pip, Maven or gem either")
    parser.add_argument("--measure", nargs="+", choices=MEASURES, default=MEASURES)
    parser.add_argument("--only", nargs="+", metavar="NAME", help=f"such as {RUST} or shedlock")
    options = parser.parse_args()

    testserver = contenders.find_testserver()
    locks = contenders.locks(options.quick)
    if unknown := set(options.only or ()) - {lock.name for lock in locks}:
        parser.error(f"{min(unknown)} is none of {', '.join(lock.name for lock in locks)}")
    locks = [lock for lock in locks if not options.only or lock.name in options.only]
    lacking = find_missing_toolchains(locks)
    locks = [lock for lock in locks if lock.name not in lacking]
    failed = {} if options.no_build else build([*locks, *contenders.writers()])

    load = os.getloadavg()[0]
    server = Postgres(testserver, SERVER_CORE)
    run = Run(server, options.quick, failed)
    try:
        # Java's warm-up would take minutes if its commits waited for the disk.
        for lock in locks:
            if lock.name not in failed:
                run.enter(lock, server.new_database(), processes=2)
        server.make_durable()
        cores = len(pinned.ALLOWED)
        print(f"{server.description()}, over TCP. Cores: {cores}, load before: {load:.1f}.")
        print("Cargo's profile is in parentheses." + " A quick run: no figures." * options.quick)
        for name, measure in MEASURES.items():
            if name in options.measure:
                measure(run)
    finally:
        run.leave(run.participants)
        server.stop()
        for name, why in (lacking | failed).items():
            print(f"\n{'Failed' if name in failed else 'Not measured'}: {name}: {why}")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
