"""Runs one incident for each library: the server gets slow, and the connections break once.

.venv/bin/python bench/incident.py takes three minutes, and prints a Markdown table. It uses the
fencelock package of FENCELOCK_BENCH_PYTHON, or else of .venv. bench/README.md has the method.

Its adapters get the TTL in ms and the URL as arguments, and answer `hello` and these requests:

    hold PREFIX N    acquires the locks PREFIX-i, and keeps them renewed
    free PREFIX      releases those locks
    start PREFIX N   starts a pair on each lock PREFIX-i, and replies at once
    ends             replies with the end of each pair so far: a time, PENDING or FAILED
"""

import argparse
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from dataclasses import replace

from harness import contenders, pinned
from harness.adapter_process import AdapterProcess, ContenderError
from harness.connection import Connection
from harness.contenders import BENCH, Contender
from harness.figures import row, table_header
from harness.server import Server

LIBRARIES = [
    contenders.python("fencelock-aio", "", "incident_aio.py"),
    # Redisson needs no build of fencelock's native library.
    replace(contenders.java("redisson", "", "RedissonIncident"), build=contenders.COMPILE_JAVA),
    contenders.node("redis-semaphore", "", "incident.mjs"),
]
KEY_PREFIXES = {"redis-semaphore": "mutex:"}
COLUMNS = ("leases lost", "waiters failed", "new calls failed", "calls stuck", "recovered after")

PENDING, FAILED = 0, -1
# Leases and waiters arrive in groups during one TTL, so that the break meets every renewal phase.
GROUPS = 20
NEW_CALLS_PER_S = 5
PROMPT_CALL_NS = 1_000_000_000
DRAIN_LIMIT_S = 20


class LossWatch:
    """Finds the keys that the server expires or deletes, even if a client restores them."""

    def __init__(self, port: int, keys: Sequence[str]) -> None:
        self._keys = keys
        self._commands, self._events = Connection(port), Connection(port)
        self._commands.request("CONFIG", "SET", "notify-keyspace-events", "Kgx")
        self._events.request_all(("SUBSCRIBE", f"__keyspace@0__:{key}") for key in keys)

    def count_lost(self) -> int:
        """Returns how many keys are missing, or have been since the last call."""
        lost = {key for key in self._keys if not self._commands.request("EXISTS", key)}
        message = self._events.request("PING")
        while message[0] != "pong":
            _, channel, event = message
            if event in ("expired", "del"):
                lost.add(channel.partition(":")[2])
            message = self._events.reply()
        return len(lost)

    def close(self) -> None:
        self._commands.close()
        self._events.close()


def recovery_s(starts: Sequence[int], ends: Sequence[int]) -> float | None:
    """Returns the time from the first call's start until calls succeed promptly for good.

    That is the end of the first call in the final series of prompt ones, or None without one.
    """
    recovered = None
    for start, end in zip(starts, ends, strict=True):
        if end in (PENDING, FAILED) or end - start > PROMPT_CALL_NS:
            recovered = None
        elif recovered is None:
            recovered = (end - starts[0]) / 1e9
    return recovered


def paced(count: int, seconds: float) -> Iterator[int]:
    """Yields `count` numbers, evenly spread over `seconds`."""
    start = time.monotonic()
    for number in range(count):
        yield number
        time.sleep(max(0, start + seconds * (number + 1) / count - time.monotonic()))


def read_ends(process: AdapterProcess) -> list[int]:
    return [int(end) for end in process.request("ends")]


def start_new_calls(process: AdapterProcess, prefix: str, seconds: int) -> list[int]:
    """Starts pairs on free locks at a steady rate, and returns their start times."""
    starts = []
    for number in paced(seconds * NEW_CALLS_PER_S, seconds):
        starts.append(time.monotonic_ns())
        # The replies are read later, so that a busy process does not slow the arrivals.
        process.send(f"start {prefix}-{number} 1")
    for _ in starts:
        process.read_reply()
    return starts


def wait_for_subscriptions(server: Server, count: int) -> None:
    """Lets Redisson catch up, as it fails a waiter that has not subscribed within 7.5 s."""
    if not any(server.subscriptions() >= count for _ in paced(200, seconds=10)):
        raise ContenderError(f"only {server.subscriptions()} of {count} waiters subscribed")


def run_incident(library: Contender, args: argparse.Namespace, stack: ExitStack) -> list[str]:
    """Returns the library's cells for COLUMNS."""
    server_core, client_core = min(pinned.ALLOWED), max(pinned.ALLOWED)

    def start(core: int, *command: object) -> AdapterProcess:
        process = AdapterProcess([str(word) for word in command], core)
        stack.callback(process.stop)
        stack.callback(process.kill)
        return process

    server = Server("redis-server", server_core)
    stack.callback(server.stop)
    relay = start(server_core, sys.executable, BENCH / "harness/slow_relay.py", server.port)
    adapter = [*library.command, args.ttl * 1000]
    holder = start(server_core, *adapter, server.url)
    subject = start(client_core, *adapter, f"redis://127.0.0.1:{relay.features['port']}")
    log = contenders.OUT / f"incident-{library.name}.log"
    stack.callback(lambda: log.write_text(subject.read_stderr()))

    leases, waiters = args.leases // GROUPS, args.waiters // GROUPS
    for group in paced(GROUPS, args.ttl):
        holder.request(f"hold busy-{group} {waiters}")
        subject.request(f"hold own-{group} {leases}")
        subject.request(f"start busy-{group} {waiters}")
        if library.name == "redisson":
            wait_for_subscriptions(server, (group + 1) * waiters)
    prefix = KEY_PREFIXES.get(library.name, "")
    keys = [f"{prefix}own-{group}-{i}" for group in range(GROUPS) for i in range(leases)]
    watch = LossWatch(server.port, keys)
    stack.callback(watch.close)
    time.sleep(2)  # The last waiters settle.
    if watch.count_lost() or set(read_ends(subject)) != {PENDING}:
        raise ContenderError("a lease or a wait ended before the incident")

    relay.request(f"break {args.rate}")
    starts = start_new_calls(subject, "during", args.seconds)
    relay.request("heal")
    # A lease that is no longer renewed takes up to a TTL to expire.
    starts += start_new_calls(subject, "after", args.ttl)
    lost = watch.count_lost()
    if set(read_ends(subject)[: args.waiters]) - {PENDING, FAILED}:
        raise ContenderError("a waiter got a lock before its holder released it")

    for group in range(GROUPS):
        holder.request(f"free busy-{group}")
    for _ in paced(DRAIN_LIMIT_S, DRAIN_LIMIT_S):
        if PENDING not in (ends := read_ends(subject)):
            break
    waits, new_calls = ends[: args.waiters], ends[args.waiters :]
    recovered = recovery_s(starts, new_calls)
    counts = (lost, waits.count(FAILED), new_calls.count(FAILED), ends.count(PENDING))
    recovery = f"over {args.seconds + args.ttl} s" if recovered is None else f"{recovered:.1f} s"
    return [*(f"{count:,}" for count in counts), recovery]


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add, names = parser.add_argument, [library.name for library in LIBRARIES]
    add("--only", nargs="+", choices=names, default=names)
    add("--leases", type=int, default=100)
    add("--waiters", type=int, default=4000)
    add("--ttl", type=int, default=10, help="of every lock, in seconds")
    add("--rate", type=int, default=900, help="the slow server's commands a second")
    add("--seconds", type=int, default=30, help="how long the server is slow")
    args = parser.parse_args()
    if min(args.leases, args.waiters, args.ttl, args.rate, args.seconds) <= 0:
        parser.error("all numbers must be positive")
    if args.leases % GROUPS or args.waiters % GROUPS:
        parser.error(f"--leases and --waiters must be multiples of {GROUPS}")
    return args


def main() -> None:
    args = parse_arguments()
    libraries = [library for library in LIBRARIES if library.name in args.only]
    failures = contenders.build(libraries)
    print(
        f"A process has {args.leases:,} leases and {args.waiters:,} waiters, with a TTL of"
        f" {args.ttl} s. Its connections break, and for {args.seconds} s the server takes"
        f" {args.rate:,} commands a second. From the break on, the process makes"
        f" {(args.seconds + args.ttl) * NEW_CALLS_PER_S} new calls for free locks,"
        f" {NEW_CALLS_PER_S} a second.\n"
    )
    print(*table_header("library", *COLUMNS), sep="\n", flush=True)
    for library in libraries:
        if library.name in failures:
            continue
        try:
            with ExitStack() as stack:
                print(row(library.name, *run_incident(library, args, stack)), flush=True)
        except ContenderError as error:
            failures[library.name] = str(error)
    if failures:
        sys.exit("\n".join(f"error: {name}: {reason}" for name, reason in failures.items()))


if __name__ == "__main__":
    main()
