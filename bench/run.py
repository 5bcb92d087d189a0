#!/usr/bin/env python3
"""Benchmarks fencelock beside other locks and baselines in C. See bench/README.md."""

import argparse
import json
import os
import random
import shutil
import sys
import time
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any

from harness import aims, overview
from harness.adapter_process import ContenderError
from harness.contenders import (
    BASELINES,
    CONTENDERS,
    TRIP,
    Contender,
    build,
    find_missing_toolchains,
)
from harness.measure import Measure, Results, RoundLimits
from harness.measures.connections import Connections
from harness.measures.contention import Contention
from harness.measures.cycles import Cycles
from harness.measures.distant_pair import DistantPair
from harness.measures.handoff import HandOff, Pause
from harness.measures.pair import Pair
from harness.measures.renewal import Load, Renewal
from harness.measures.scope import Scope, ScopeOnOtherCore
from harness.measures.throughput import Throughput
from harness.measures.waiters import ManyWaiters
from harness.participant import FILES, Participant, start_participant
from harness.pipelined import pipelined
from harness.postgres.contenders import find_testserver
from harness.postgres.server import Postgres
from harness.report import MEASURE_TYPES, environment, publish, render, save
from harness.server import Server
from harness.warming import warm_up

MEASURES = [measure.key for measure in MEASURE_TYPES]
# With --tables, the other contenders take part only in M1.
FULLY_MEASURED = {*overview.CLIENTS, *BASELINES, TRIP}


def parse_names(text: str) -> list[str]:
    return text.split(",")


def parse_range(text: str) -> tuple[float, float]:
    low, high = map(float, text.split(","))
    return low, high


def loads(text: str) -> list[Load]:
    parts = [part.split(":") for part in text.split(",")]
    return [Load(int(leases), float(ttl_s)) for leases, ttl_s in parts]


def parse_arguments() -> argparse.Namespace:
    known = ", ".join(c.name for c in CONTENDERS)
    always = ", ".join(BASELINES)
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--only", type=parse_names, help=f"some of: {known} ({always} always run)")
    add("--measure", type=parse_names, default=MEASURES, help=",".join(MEASURES))
    add("--aims", action="store_true", help="only the contenders and measures of the speed aims")
    add("--tables", action="store_true", help="only what the performance page shows")
    add("--build-only", action="store_true", help="build the adapters, and measure nothing")
    add("--minutes", type=float, default=10, help="approximate duration of all measures")
    add("--rounds", type=int, default=60, help="maximum rounds per measure")
    add("--pairs", type=int, default=500, help="M1, M10, M11: pairs per turn")
    add("--handoffs", type=int, default=10, help="M2: hand-offs per turn")
    pause = "M2: range of the delay before a release, in ms"
    add("--pause", type=parse_range, default=(5.0, 30.0), metavar="LOW,HIGH", help=pause)
    add("--section-s", type=float, default=0.6, help="M3: seconds per turn")
    add("--in-flight", type=int, default=1000, help="M4: locks at once")
    add("--sections", type=int, default=20, help="M4: pairs per lock and turn")
    add("--waiters", type=int, default=200, help="M5: number of waiters")
    default = [Load(10_000, 3), Load(100_000, 12)]
    leases_help = "M6: number of leases, and their TTL (default: 10000:3,100000:12)"
    add("--leases", type=loads, default=default, metavar="N:TTL_S,…", help=leases_help)
    add("--keep-s", type=float, default=4, help="M6: minimum duration in seconds")
    add("--cycles", type=int, help="M7: number of cycles (default: as many as fit, up to 30 s)")
    add("--quick", action="store_true", help="a short run with rough figures")
    add("--cold", action="store_true", help="skip the warm-up, to try an adapter; never published")
    add("--together", action="store_true", help="all processes on the server's core")
    published = "write bench/results and the performance page, from this run or from a saved one"
    add("--publish", nargs="?", const=True, type=Path, metavar="RESULTS.JSON", help=published)
    add("--core", type=int, default=max(os.sched_getaffinity(0)), help="the server's core")
    add("--seed", type=int, default=random.randrange(1 << 32))
    add("--server", default="redis-server", help="the server's program")
    args = parser.parse_args()
    if isinstance(args.publish, Path):
        if not args.publish.is_file():
            parser.error(f"no such file: {args.publish}")
        return args
    if args.aims:
        args.only = args.only or sorted(aims.CONTENDER_NAMES)
        args.measure = [key for key in args.measure if key == Pair.key]
    if args.tables:
        args.only = args.only or sorted({*FULLY_MEASURED, *aims.DROP_INS, *aims.DROP_INS.values()})
        shown = {column.measure.lower() for column in overview.COLUMNS}
        args.measure = [key for key in args.measure if key in shown]
    if args.cold and args.publish:
        parser.error("a cold run can't be published")
    if args.quick:
        args.minutes, args.pairs, args.handoffs, args.section_s = 0.5, 200, 5, 0.5
        args.leases, args.keep_s, args.waiters = [Load(1000, 3)], 3, 50
    least = 2 if args.quick else 5
    args.rounds = RoundLimits(min(least, args.rounds), args.rounds)
    if unknown := set(args.measure) - set(MEASURES):
        parser.error(f"no such measure: {', '.join(sorted(unknown))}")
    if unknown := set(args.only or ()) - {c.name for c in CONTENDERS}:
        parser.error(f"no such contender: {', '.join(sorted(unknown))}; there are {known}")
    if shutil.which(args.server) is None:
        parser.error(f"{args.server} is not installed")
    return args


def select_contenders(args: argparse.Namespace) -> list[Contender]:
    wanted = {*BASELINES, *(args.only or ())}
    contenders = [c for c in CONTENDERS if not args.only or c.name in wanted]
    if args.tables:
        contenders = [c if c.name in FULLY_MEASURED else replace(c, only="m1") for c in contenders]
    return [replace(c, warm_pairs=0) for c in contenders] if args.cold else contenders


def start_all(
    contenders: list[Contender],
    server: Server,
    cores: tuple[int, int],
    failed: dict[str, str],
    stack: ExitStack,
) -> list[Participant]:
    """Starts the contenders, and PostgreSQL if one needs it. `stack` stops them."""
    server_core, client_core = cores
    participants, postgres = [], None
    if any(contender.backend == "postgres" for contender in contenders):
        postgres = Postgres(find_testserver(), server_core)
        stack.callback(postgres.stop)
    for contender in contenders:
        url = (
            postgres.new_database() if postgres and contender.backend == "postgres" else server.url
        )
        try:
            participant = start_participant(contender, url, client_core)
            stack.callback(participant.shrink, 0)
            # The warm-up would take minutes if its commits waited for the disk.
            if contender.backend == "postgres":
                warm_up(participant, Pair.operation)
        except ContenderError as failure:
            failed[contender.name] = str(failure)
        else:
            participants.append(participant)
    if postgres:
        postgres.make_durable()
    return participants


def create_measures(
    args: argparse.Namespace, server: Server, rng: random.Random, client_core: int
) -> list[Measure[Any]]:
    measures: list[Measure[Any]] = [
        Pair(args.pairs, server),
        HandOff(args.handoffs, Pause(rng, *args.pause), server),
        Contention(args.section_s, server),
        Throughput(args.in_flight, args.sections),
        ManyWaiters(args.waiters, server),
        Renewal(args.leases, args.keep_s, server),
        Cycles(args.cycles),
        Scope(args.pairs),
        ScopeOnOtherCore(args.pairs),
        Connections(server),
    ]
    if client_core != args.core:
        measures.append(DistantPair(server, client_core))
    elif DistantPair.key in args.measure:
        print("M12 is not measured: its proxy needs a second core", file=sys.stderr)
    return [measure for measure in measures if measure.key in args.measure]


def measure_all(
    measures: list[Measure[Any]],
    participants: list[Participant],
    args: argparse.Namespace,
    rng: random.Random,
    client_core: int,
) -> None:
    """Runs the measures, giving each its share of the remaining time."""
    end = time.monotonic() + args.minutes * 60
    # M6 runs first, because its duration is fixed by the TTL of its leases.
    order = sorted(measures, key=lambda measure: not isinstance(measure, Renewal))
    for number, measure in enumerate(order):
        share = measure.minutes / sum(later.minutes for later in order[number:])
        seconds = max(0.0, end - time.monotonic()) * share
        description = f"measuring {measure.key.upper()}, {measure.name}: about {seconds:.0f} s"
        print(description, file=sys.stderr)
        together = args.together or measure.shares_server_core
        measure.core = args.core if together else client_core
        for participant in participants:
            participant.pin_to(measure.core)
        begun = time.monotonic()
        measure.run(participants, args.rounds, seconds, rng)
        rounds = max(map(len, measure.turns.values()), default=0)
        took = time.monotonic() - begun
        print(f"took {took:.0f} s, rounds: {rounds}", file=sys.stderr)
        if isinstance(measure, Renewal):
            # With all contenders, M6 takes longer than all the time there is for the others.
            end += max(0.0, took - seconds)


def main() -> int:
    args = parse_arguments()
    if isinstance(args.publish, Path):
        publish(json.loads(args.publish.read_text(encoding="utf-8")))
        return 0
    contenders = select_contenders(args)
    absent = find_missing_toolchains(contenders)
    failed = absent | build([c for c in contenders if c.name not in absent])
    if args.build_only:
        for name, reason in failed.items():
            print(f"{name}: {reason}", file=sys.stderr)
        return 1 if failed.keys() - absent.keys() else 0
    contenders = [c for c in contenders if c.name not in failed]
    allowed = sorted(os.sched_getaffinity(0))
    client_core = min(set(allowed) - {args.core} or {args.core})
    # The runner stays off the measured cores if the machine has enough.
    rest = set(allowed) - {args.core, client_core} or {client_core}
    os.sched_setaffinity(0, rest)
    rng = random.Random(args.seed)
    with ExitStack() as stack:
        # File locks leave a file for each name.
        stack.callback(shutil.rmtree, FILES, ignore_errors=True)
        server = Server(args.server, args.core)
        stack.callback(server.stop)
        run: Results = {"environment": environment(server.version, args.core)}
        participants = start_all(contenders, server, (args.core, client_core), failed, stack)
        measures = create_measures(args, server, rng, client_core)
        measure_all(measures, participants, args, rng, client_core)
        for measure in measures:
            if isinstance(measure, Throughput):
                calls = 50_000 if args.quick else 200_000
                run["redis_benchmark"] = pipelined(server.port, measure.core, calls)
    run["environment"]["load_after"] = [round(n, 2) for n in os.getloadavg()]
    for measure in measures:
        for name, reason in measure.failed.items():
            failed[f"{name}, {measure.key.upper()}"] = reason
    failed |= {
        participant.name: participant.dropout_reason
        for participant in participants
        if participant.dropout_reason
    }
    run["settings"] = vars(args) | {"leases": [vars(load) for load in args.leases]}
    run["failed"] = failed
    run["is_warm"] = not args.cold
    save(measures, run)
    print(render(run))
    if args.publish:
        publish(run)
    rows = [row for figures in run["measures"].values() for row in figures.values()]
    failures = failed.keys() - absent.keys()
    return 1 if failures or any(row.get("violations") for row in rows) else 0


if __name__ == "__main__":
    sys.exit(main())
