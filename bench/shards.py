#!/usr/bin/env python3
"""Estimates the cluster that a number of clients needs, by the formulas of harness/scale.py.

    bench/shards.py --server 'Redis 7.0.15' --clients 1000000

The costs are those that bench/server_cost.py wrote.
"""

import argparse
import math

from harness.contenders import OUT
from harness.figures import row, table_header
from harness.scale import HEARTBEAT_JITTER, RENEWALS_PER_TTL, Costs
from harness.script_cases import EXTEND, FREE, FREED, HANDED_OVER, JOIN, POLL


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    add = parser.add_argument
    add("--server", default="Redis 7.0.15", help="as server_cost.py names it")
    add("--clients", type=int, default=1_000_000)
    add("--loops", type=float, default=1, help="event loops or threads per client (e)")
    add("--leases", type=float, default=1, help="leases that each client holds (h)")
    add("--waits", type=float, default=0.1, help="locks that each client waits for (w)")
    add("--free", type=float, default=0.1, help="free locks that each takes, per s (p)")
    add("--contended", type=float, default=0.1, help="contended locks that each takes, per s (g)")
    add("--names", type=int, default=2_000_000, help="distinct lock names in two minutes (D)")
    add("--ttl", type=float, default=10, help="the TTL in seconds (T)")
    add("--touched", type=float, default=1, help="shards that each client uses (s)")
    add("--connections", type=int, default=20_000, help="maximum connections per shard")
    add("--busy", type=float, default=0.5, help="maximum share of its core that a shard uses")
    args = parser.parse_args()
    costs = Costs.read(OUT / "server_cost.json", args.server)
    memory, clients = costs.memory, args.clients
    window = min(max(args.ttl, 3), 30)
    connections = clients * (1 + args.loops) * args.touched
    renewals = RENEWALS_PER_TTL * clients * args.leases / args.ttl
    heartbeats = RENEWALS_PER_TTL * clients * args.waits / (window * HEARTBEAT_JITTER)
    listening = clients * args.touched
    lines = table_header("in all", "number", "cores", "GB")

    def cores(per_s: float, *cases: str) -> float:
        return per_s * sum(costs.call[case].low for case in cases)

    # Each row has a label, a count, cores, and bytes.
    needs = [
        ("connections", connections, connections * memory["cron_us"] / 1e6,
         connections * memory["used_connection"]),
        ("subscriptions, mode P", listening, 0, listening * memory["subscription"]),
        ("leases, renewals per s", renewals, cores(renewals, EXTEND),
         clients * args.leases * memory["held"]),
        ("waiters, heartbeats per s", heartbeats, cores(heartbeats, POLL),
         clients * args.waits * costs.waiter(1)),
        ("free locks per s", clients * args.free, cores(clients * args.free, FREE, FREED), 0),
        ("hand-offs per s", clients * args.contended,
         cores(clients * args.contended, JOIN, HANDED_OVER), 0),
        ("names of the last two minutes", args.names, 0, args.names * memory["record"]),
    ]  # fmt: skip
    for description, number, used, size in needs:
        lines.append(row(description, f"{number:,.0f}", f"{used:.2f}", f"{size / 1e9:.2f}"))
    busy, size = sum(need[2] for need in needs), sum(need[3] for need in needs)
    lines.append(row("all", "", f"{busy:.1f}", f"{size / 1e9:.1f}"))
    print("\n".join(lines))
    by_core, by_connections = busy / args.busy, connections / args.connections
    print(f"\nshards by processor {math.ceil(by_core)}, by connections {math.ceil(by_connections)}")


if __name__ == "__main__":
    main()
