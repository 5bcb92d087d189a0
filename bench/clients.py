#!/usr/bin/env python3
"""Checks the formulas of harness/scale.py against real clients, each with its own connections.

    bench/server_cost.py --server redis-server && bench/clients.py     # 250, 1,000 and 10,000
    bench/clients.py --clients 20,200 --seconds 7 --settle 5           # does it work?

Prints the prediction from bench/out/server_cost.json, the measurement and their ratio, and writes
bench/out/clients.md. Ten thousand clients need 20,000 descriptors (ulimit -n) and 3 GB of memory.
"""

import argparse
import os
import resource
import sys
import time
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

from harness.adapter_process import AdapterProcess
from harness.connection import Connection
from harness.contenders import BENCH, OUT, VENV_PYTHON
from harness.figures import row, table_header
from harness.report import environment
from harness.scale import Costs, Load, Range
from harness.script_cases import HOLDER, Scripts, acquire, release
from harness.server import Server

ADAPTER = [VENV_PYTHON, str(BENCH / "adapters/fencelock_clients.py")]
LIMIT_S = 600.0
# Descriptors that Redis reserves for itself.
RESERVED_DESCRIPTORS = 32
# Connections that this script needs besides the clients'.
CONTROL_CONNECTIONS = 20
# The percentage of clients that only connect.
IDLE_PERCENT = 1
WAITERS_PER_QUEUE = 1000

Predicted = Range | float | None
Line = tuple[str, Predicted, float]


def load_of(clients: int, ttl_s: float) -> Load:
    return Load(clients, clients - clients * IDLE_PERCENT // 100, ttl_s)


def kernel_bytes() -> int:
    lines = Path("/proc/meminfo").read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith("Slab:")) * 1024


class Trial:
    """Takes a number of clients on one server through connecting, renewing and waiting."""

    def __init__(
        self, server: Server, costs: Costs, children: Sequence[AdapterProcess], load: Load
    ) -> None:
        self._server, self._costs, self._children, self._load = server, costs, children, load
        self._wire = Connection(server.port)
        self._scripts = Scripts(self._wire)
        self.lines: list[Line] = []
        # The server's memory and CPU use without the clients.
        self._idle_memory, self._idle_cpu = 0.0, 0.0
        # The CPU use of the server and of the clients while all clients wait.
        self._waiting_cpu = (0.0, 0.0)
        self.handoff_s = 0.0

    def record(self, description: str, predicted: Predicted, measured: float) -> None:
        self.lines.append((description, predicted, measured))

    def request_all(self, request: str) -> list[int]:
        for child in self._children:
            child.send(request)
        return [int(word) for child in self._children for word in child.read_reply()]

    def watch(self, seconds: float) -> tuple[float, float, float, float]:
        """Returns script calls per s, the server's and clients' CPU use, and server memory."""
        before, busy = self._server.counts(), self._server.cpu_seconds()
        client_usage, start = self._client_cpu_seconds(), time.monotonic()
        memory = []
        while (left := start + seconds - time.monotonic()) > 0:
            time.sleep(min(left, 0.5))
            memory.append(self._server.memory_bytes() - self._idle_memory)
        took = time.monotonic() - start
        calls = self._server.counts().since(before).scripts() / took
        busy, client_usage = (
            self._server.cpu_seconds() - busy,
            self._client_cpu_seconds() - client_usage,
        )
        return calls, busy / took - self._idle_cpu, client_usage / took, sum(memory) / len(memory)

    def _client_cpu_seconds(self) -> float:
        return sum(child.cpu_seconds() for child in self._children)

    def connect(self, settle_s: float) -> None:
        server, load = self._server, self._load
        _, self._idle_cpu, _, self._idle_memory = self.watch(settle_s)
        slab = kernel_bytes()
        connected, descriptors = server.connections(), server.descriptors()
        client_usage = sum(child.descriptors() for child in self._children)
        resident = sum(child.resident_bytes() for child in self._children)
        start = time.monotonic()
        idle = load.clients - load.active
        first = 0
        for number, child in enumerate(self._children):
            last = load.active * (number + 1) // len(self._children)
            child.send(f"connect {first} {last - first} {idle if number == 0 else 0}")
            first = last
        for child in self._children:
            child.read_reply()
        self.record("clients connected per s", None, load.clients / (time.monotonic() - start))
        time.sleep(settle_s)
        expected = load.connections()
        self.record("connections", expected, server.connections() - connected)
        self.record("the server's descriptors", expected, server.descriptors() - descriptors)
        client_usage = sum(child.descriptors() for child in self._children) - client_usage
        self.record("the clients' descriptors", expected, client_usage)
        self.record("subscriptions", load.subscriptions(), server.subscriptions())
        used = (server.memory_bytes() - self._idle_memory) / load.clients
        self.record(
            "connected, bytes per client on the server",
            load.connected_bytes(self._costs) / load.clients,
            used,
        )
        resident = sum(child.resident_bytes() for child in self._children) - resident
        self.record("connected, bytes per client in its process", None, resident / load.clients)
        slab = kernel_bytes() - slab
        self.record("the kernel's bytes per connection, both ends", None, slab / load.connections())

    def renew(self, settle_s: float, seconds: float) -> None:
        load, costs = self._load, self._costs
        self.request_all(f"hold {load.ttl_s * 1000:.0f}")
        time.sleep(settle_s)
        calls, busy, client_usage, memory = self.watch(seconds)
        rate = load.renewals_per_s(load.active)
        self.record("renewing, script calls per s", rate, calls)
        self.record(
            "renewing, µs of the server per s and lease",
            load.renewal_cost(costs, load.active).times(1e6 / load.active),
            busy * 1e6 / load.active,
        )
        self.record(
            "renewing, µs of the clients per s and lease", None, client_usage * 1e6 / load.active
        )
        leases = load.active * costs.memory["held"]
        total = load.connected_bytes(costs) + load.buffers_bytes(costs, rate) + leases
        self.record(
            "renewing, bytes per client on the server", total / load.clients, memory / load.clients
        )
        self.record("leases held at the end", load.active, sum(self.request_all("free")))

    def wait(self, settle_s: float, seconds: float) -> list[str]:
        """Queues the clients behind locks that this script holds, and returns the locks' names."""
        load, costs = self._load, self._costs
        locks = [f"bench:queue:{n}" for n in range(-(-load.active // WAITERS_PER_QUEUE))]
        held = [acquire(name, HOLDER, 0, ttl_ms=3_600_000) for name in locks]
        self._wire.request_all(self._scripts.command(call) for call in held)
        self.request_all(f"queue {len(locks)} {load.ttl_s * 1000:.0f}")
        deadline = time.monotonic() + LIMIT_S
        while sum(self.queued(locks)) < load.active:
            if time.monotonic() > deadline:
                raise RuntimeError(f"{sum(self.queued(locks))} of {load.active} clients queued")
            time.sleep(0.2)
        time.sleep(settle_s)
        calls, busy, client_usage, memory = self.watch(seconds)
        self._waiting_cpu = (busy, client_usage)
        rate = load.heartbeats_per_s(load.active)
        self.record("waiting, script calls per s", rate, calls)
        self.record(
            "waiting, µs of the server per s and waiter",
            load.waiting_cost(costs, load.active).times(1e6 / load.active),
            busy * 1e6 / load.active,
        )
        self.record(
            "waiting, µs of the clients per s and waiter", None, client_usage * 1e6 / load.active
        )
        # The server keeps the last fencing token of a released lock for two minutes.
        records = load.active * costs.memory["record"]
        waiters = load.active * costs.waiter(load.active / len(locks))
        total = load.connected_bytes(costs) + load.buffers_bytes(costs, rate) + waiters + records
        self.record(
            "waiting, bytes per client on the server", total / load.clients, memory / load.clients
        )
        self.record("still in the queues", load.active, sum(self.queued(locks)))
        return locks

    def queued(self, locks: Sequence[str]) -> list[int]:
        return self._wire.request_all(["ZCARD", f"{{{name}}}:fl:q"] for name in locks)

    def drain_queues(self, locks: Sequence[str], first_trial_handoff_s: float | None) -> None:
        """Drains the queues one at a time, while the other queues keep waiting."""
        load = self._load
        took_s, before = 0.0, self._server.counts()
        busy, client_usage = self._server.cpu_seconds(), self._client_cpu_seconds()
        for name in locks:
            for child in self._children:
                child.send(f"passed {name}")
            start = time.monotonic_ns()
            self._wire.request(*self._scripts.command(release(name, HOLDER)))
            last = max(int(word) for child in self._children for word in child.read_reply())
            took_s += (last - start) / 1e9
        counts = self._server.counts().since(before)
        # The queues shrink steadily, so on average half of the clients still wait.
        quiet = (self._idle_cpu + self._waiting_cpu[0] / 2) * took_s
        busy = (self._server.cpu_seconds() - busy - quiet) * 1e6 / load.active
        client_usage = (
            (self._client_cpu_seconds() - client_usage - self._waiting_cpu[1] * took_s / 2)
            * 1e6
            / load.active
        )
        self.handoff_s = took_s / load.active
        heartbeats = load.heartbeats_per_s(load.active) * took_s / 2
        small = first_trial_handoff_s and first_trial_handoff_s * 1000
        self.record("a queue, handed through, ms per waiter", small, self.handoff_s * 1000)
        hop = load.handoff_cost(self._costs).times(1e6)
        self.record("handing on, µs of the server per hand-off", hop, busy)
        self.record("handing on, µs of the clients per hand-off", None, client_usage)
        self.record("messages per hand-off", 1, counts.calls.get("publish", 0) / load.active)
        # Each waiter releases once, and the remaining waiters keep sending heartbeats.
        self.record(
            "script calls per hand-off",
            1 + (1 + heartbeats) / load.active,
            counts.scripts() / load.active,
        )

    def close(self) -> None:
        self._wire.close()


def table(trials: dict[int, list[Line]]) -> str:
    def number(value: float) -> str:
        return f"{value:,.0f}" if abs(value) >= 100 else f"{value:.3g}"

    cells = [cell for n in trials for cell in (f"{n:,} clients, predicted", "measured", "ratio")]
    lines = table_header("", *cells)
    for position, (description, _, _) in enumerate(next(iter(trials.values()))):
        shown = []
        for found in trials.values():
            _, predicted, measured = found[position]
            match predicted:
                case None:
                    shown += ["-", number(measured), "-"]
                case Range(low, high):
                    shown += [f"{number(low)} to {number(high)}", number(measured)]
                    shown.append(f"{measured / low:.2f}, {measured / high:.2f}")
                case _:
                    shown += [number(predicted), number(measured), f"{measured / predicted:.2f}"]
        lines.append(row(description, *shown))
    return "\n".join(lines)


def trial(args: argparse.Namespace, count: int, first_trial_handoff_s: float | None) -> Trial:
    load = load_of(count, args.ttl)
    options = ["--maxclients", str(load.connections() + CONTROL_CONNECTIONS)]
    others = sorted(os.sched_getaffinity(0)) or [args.core]
    with ExitStack() as stack:
        server = Server(args.server, args.core, options)
        stack.callback(server.stop)
        costs = Costs.read(OUT / "server_cost.json", f"{server.kind} {server.version}")
        children = []
        for number in range(-(-count // args.in_process)):
            command = [*ADAPTER, server.url]
            children.append(AdapterProcess(command, others[number % len(others)], LIMIT_S))
            stack.callback(children[-1].stop)
        found = Trial(server, costs, children, load)
        stack.callback(found.close)
        for step in ("connect", "renew", "wait", "hand through"):
            print(f"{count:,} clients: {step}", file=sys.stderr)
            match step:
                case "connect":
                    found.connect(args.settle)
                case "renew":
                    found.renew(args.settle, args.seconds)
                case "wait":
                    locks = found.wait(args.settle, args.seconds)
                case _:
                    found.drain_queues(locks, first_trial_handoff_s)
        return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    add = parser.add_argument
    counts = [250, 1_000, 10_000]
    add("--clients", type=lambda text: [int(part) for part in text.split(",")], default=counts)
    add("--ttl", type=float, default=10.0, help="of leases and waiters, in s")
    add("--seconds", type=float, default=30.0, help="to watch renewal, and waiting")
    add("--settle", type=float, default=10.0, help="seconds before that")
    # An event loop checks the connections of all its clients at each wake-up.
    add("--in-process", type=int, default=250, help="clients of one process, and of one loop")
    add("--server", default="redis-server", help="the server's program")
    add("--core", type=int, default=max(os.sched_getaffinity(0)), help="the server's core")
    args = parser.parse_args()
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    for count in args.clients:
        if (
            needed := load_of(count, args.ttl).connections()
            + CONTROL_CONNECTIONS
            + RESERVED_DESCRIPTORS
        ) > most:
            parser.error(f"{count} clients need {needed} descriptors, there are {most} (ulimit -n)")
    os.sched_setaffinity(0, os.sched_getaffinity(0) - {args.core} or {args.core})
    env = environment("", args.core)
    trials: dict[int, list[Line]] = {}
    handoff_s: float | None = None
    for count in args.clients:
        found = trial(args, count, handoff_s)
        trials[count] = found.lines
        handoff_s = handoff_s or found.handoff_s
    load = f"load {env['load_before'][0]} before, {os.getloadavg()[0]:.2f} after"
    text = f"{env['at']}, {env['cpu']}, commit {env['commit']}; {load}\n\n{table(trials)}\n"
    print(text)
    (OUT / "clients.md").write_text(text)


if __name__ == "__main__":
    main()
