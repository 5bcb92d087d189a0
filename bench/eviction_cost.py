#!/usr/bin/env python3
"""Measures what a free pair costs a server that may evict keys, relative to one that doesn't.

    .venv/bin/python bench/eviction_cost.py [--server PROGRAM] [--pairs 5000] [--rounds 15]

One thread acquires and releases a free lock, on each server in turn. The figure is the server's
processor time for a pair in its fastest round.
"""

import argparse
import contextlib
import os

import fencelock
from harness.server import Server

POLICIES = ("noeviction", "volatile-lru")


def pair_us(server: Server, pairs: int) -> float:
    with fencelock.connect(server.url) as client:
        lock = client.lock("order")
        # The first calls load the scripts, and open the thread's connection.
        for _ in range(100):
            lock.acquire().release()
        before = server.cpu_seconds()
        for _ in range(pairs):
            lock.acquire().release()
        return (server.cpu_seconds() - before) / pairs * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0] if __doc__ else None)
    parser.add_argument("--server", default="redis-server", help="the server's program")
    parser.add_argument("--pairs", type=int, default=5000, help="pairs in each round")
    parser.add_argument("--rounds", type=int, default=15)
    args = parser.parse_args()
    core = max(os.sched_getaffinity(0))
    with contextlib.ExitStack() as stack:
        servers = []
        for policy in POLICIES:
            options = ["--maxmemory", "1gb", "--maxmemory-policy", policy]
            servers.append(Server(args.server, core, options))
            stack.callback(servers[-1].stop)
        rounds = [[pair_us(server, args.pairs) for server in servers] for _ in range(args.rounds)]
    plain, evicting = (min(times) for times in zip(*rounds, strict=True))
    print(f"{servers[0].kind} {servers[0].version}, µs of the server's processor for a free pair:")
    print(f"{POLICIES[0]} {plain:.1f}, {POLICIES[1]} {evicting:.1f}, ratio {evicting / plain:.2f}")


if __name__ == "__main__":
    main()
