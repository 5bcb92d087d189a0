"""Ours beside advisory locks and ShedLock on one PostgreSQL, as Markdown tables.

It takes 5 minutes at most, and runs no cargo: see "On PostgreSQL" in bench/README.md.
"""

from __future__ import annotations

import argparse
import os
import random
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from statistics import median
from typing import TypeVar

from harness import pinned
from harness.child import Failed
from harness.contenders import Contender, build, not_installed
from harness.entrant import Entrant
from harness.figures import head, percentile, row
from harness.postgres import contenders, long_transaction, turns
from harness.postgres.contenders import ADVISORY, CHECKS, FLOOR, PYTHON, RUST
from harness.postgres.server import Postgres
from harness.postgres.turns import PROCESSES, TTL_S, WAITERS

SERVER_CORE, CLIENT_CORE = min(pinned.ALLOWED), max(pinned.ALLOWED)
LIMIT_S = 295
LEAST_ROUNDS = 3
# Twenty processes of Java or of ActiveRecord take too long to start and to warm up.
SPREAD = (RUST, PYTHON, ADVISORY)
LEASES = ((RUST, 10_000), (PYTHON, 10_000), (RUST, 100_000))

Turn = TypeVar("Turn")


class Run:
    """The contenders that take part, and why others don't."""

    def __init__(self, server: Postgres, quick: bool, failed: dict[str, str]) -> None:
        self.server = server
        self.quick = quick
        self.failed = failed
        self.end = time.monotonic() + LIMIT_S
        self.entrants: dict[str, Entrant] = {}

    def enter(self, contender: Contender, url: str, processes: int) -> None:
        entrant = Entrant(contender, [*contender.command, url], CLIENT_CORE, [])
        self.entrants[contender.name] = entrant
        self.attempt(contender.name, lambda entrant: entrant.grow(processes))

    def leave(self, names: Iterable[str]) -> None:
        for name in list(names):
            self.entrants.pop(name).shrink(0)

    def attempt(self, name: str, turn: Callable[[Entrant], Turn]) -> Turn | None:
        """A contender that fails leaves the run, and the others go on."""
        if name not in self.entrants:
            return None
        try:
            return turn(self.entrants[name])
        except Failed as failure:
            self.failed[name] = str(failure)
            self.leave([name])
            return None

    def by_turns(
        self, names: Iterable[str], turn: Callable[[Entrant], Turn], seconds: float
    ) -> dict[str, list[Turn]]:
        """As many rounds as fit, each in a new order, so that noise hits all alike."""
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
        return {name: results for name, results in done.items() if name in self.entrants}

    def locks(self) -> list[str]:
        return [name for name in self.entrants if name != FLOOR]

    def about(self, name: str) -> str:
        return self.entrants[name].contender.about


def ms(nanos: float) -> str:
    """Milliseconds, with fewer decimals the more there are."""
    return f"{nanos / 1e6:.{3 if nanos < 1e6 else 2 if nanos < 1e7 else 0}f}"


def middle(rounds: Sequence[list[int]]) -> float:
    return median(median(samples) for samples in rounds)


def table(heads: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    print("", *head(*heads), *(row(*cells) for cells in rows), sep="\n", flush=True)


def pairs_on(core: int) -> Callable[[Entrant], list[int]]:
    def turn(entrant: Entrant) -> list[int]:
        entrant.place(core)
        return turns.pairs(entrant)

    return turn


def pairs(run: Run) -> None:
    together = run.by_turns(run.entrants, pairs_on(SERVER_CORE), 4)
    apart = run.by_turns(run.entrants, pairs_on(CLIENT_CORE), 4)
    table(
        ["acquire and release, ms", "on the server's core", "on another core"],
        ([run.about(name), ms(middle(together[name])), ms(middle(apart[name]))] for name in apart),
    )


def hand_offs(run: Run) -> None:
    rows = []
    for name, rounds in run.by_turns(run.locks(), turns.hand_offs, 14).items():
        samples = [sample for samples in rounds for sample in samples]
        p50, p95 = (ms(percentile(samples, percent)) for percent in (50, 95))
        rows.append([run.about(name), p50, p95, str(len(samples))])
    table(["hand-off to another process, ms", "median", "p95", "samples"], rows)


def drained_cells(rounds: Sequence[turns.Drained] | None) -> list[str]:
    if rounds is None:
        return ["-", "-"]
    counts = sorted(drained.overtaken for drained in rounds)
    order = f"{counts[0]} to {counts[-1]}" if counts[0] != counts[-1] else str(counts[0])
    return [ms(median(drained.hand_off for drained in rounds)), order]


def spread_out(entrant: Entrant) -> None:
    """A new process opens its connections when it first waits, which is not to be timed."""
    entrant.grow(PROCESSES + 1)
    turns.drain(entrant, PROCESSES)


def waiters(run: Run) -> None:
    in_one = run.by_turns(run.locks(), lambda entrant: turns.drain(entrant, 1), 20)
    abouts = {name: run.about(name) for name in in_one}
    run.leave(run.entrants.keys() - set(SPREAD))
    for name in SPREAD:
        run.attempt(name, spread_out)
    spread = run.by_turns(run.entrants, lambda entrant: turns.drain(entrant, PROCESSES), 8)
    for entrant in run.entrants.values():
        entrant.shrink(1)
    heads = ["in one process", "out of order", f"in {PROCESSES} processes", "out of order"]
    table(
        [f"{WAITERS} waiters, ms for each hand-off", *heads],
        (
            [about, *drained_cells(in_one[name]), *drained_cells(spread.get(name))]
            for name, about in abouts.items()
        ),
    )


def checks(run: Run) -> None:
    writers = contenders.writers()
    url = run.server.new_database()
    for writer in writers:
        run.enter(writer, url, processes=1)
    done = run.by_turns((writer.name for writer in writers), turns.pairs, 5)
    run.leave(done)

    def cells(check: str, synchronous: str) -> list[str]:
        own, plain = done.get(f"{check}-{synchronous}"), done.get(f"none-{synchronous}")
        if not own or not plain:
            return ["-", "-"]
        # The difference is taken round by round, so that a slow stretch of the disk cancels out.
        added = median(median(a) - median(b) for a, b in zip(own, plain, strict=True))
        return [ms(middle(own)), "" if own is plain else f"{added / 1e6:+.3f}"]

    heads = ["commit waits for the disk", "added", "`synchronous_commit=off`", "added"]
    table(
        ["transaction with one `UPDATE`, ms", *heads],
        ([about, *cells(check, "on"), *cells(check, "off")] for check, about in CHECKS.items()),
    )


def long_transactions(run: Run) -> None:
    timed, between = (20, 20) if run.quick else (400, 3_000)
    rows = []
    for about, workload in long_transaction.WORKLOADS.items():
        usual, late = long_transaction.measure(run.server, workload, timed, between)
        rows.append([about, ms(usual), ms(late), f"{late / usual:.2f}"])
    heads = ["as usual", f"after {between:,} rounds in a long transaction", "ratio"]
    table(["the server's processor time for an acquire and release, ms", *heads], rows)


def renewals(run: Run) -> None:
    rows = []
    for name, leases in [(RUST, 1_000)] if run.quick else LEASES:
        if name not in run.entrants:
            continue
        what = f"{leases:,} leases, {run.about(name)}"
        try:
            renewed = turns.renew(run.entrants[name], run.server, leases, run.end)
        except Failed as failure:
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

    how = "cargo build -p fencelock-testserver"
    testserver = contenders.last_built("fencelock-testserver", how, ("debug", "release"))
    locks = contenders.locks(options.quick)
    if unknown := set(options.only or ()) - {lock.name for lock in locks}:
        parser.error(f"{min(unknown)} is none of {', '.join(lock.name for lock in locks)}")
    locks = [lock for lock in locks if not options.only or lock.name in options.only]
    lacking = not_installed(locks)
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
        print(f"{server.about()}, over TCP. Cores: {len(pinned.ALLOWED)}, load before: {load:.1f}.")
        print("Cargo's profile is in parentheses." + " A quick run: no figures." * options.quick)
        for name, measure in MEASURES.items():
            if name in options.measure:
                measure(run)
    finally:
        run.leave(run.entrants)
        server.stop()
        for name, why in (lacking | failed).items():
            print(f"\n{'Failed' if name in failed else 'Not measured'}: {name}: {why}")
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
