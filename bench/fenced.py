"""Compares a fenced SET in Python with a plain SET, and with a SET between MULTI and EXEC.

Run bench/fenced.py [ROUNDS] after `FENCELOCK_PROFILE=release scripts/build/python.sh`. The ways
take short turns, shuffled in each round, and a ratio is the median of the rounds' ratios. Client
and server share a core, so a figure has the work of both, and no wake-up of another core.
"""

from __future__ import annotations

import asyncio
import os
import random
import statistics
import sys
import time
from collections.abc import Awaitable, Callable
from typing import Any

import fencelock
import fencelock.aio
import redis
import redis.asyncio
from harness import pinned
from harness.server import Server

CORE = max(pinned.ALLOWED)
ROUNDS = 60
WARM_UP, CALLS = 20, 200
KEY, MARK, VALUE = "{bench}:value", "{bench}:mark", "x" * 32

# Makes this many calls, and returns the nanoseconds of each.
Turn = Callable[[int], list[int]]


def ways(client: Any, fenced: Any, lease: fencelock.Lease) -> dict[str, Callable[[], Any]]:
    """Returns each way to write the key, for a client of either API."""
    held, marked = fenced(client, lease), fenced(client, lease, MARK)
    return {
        "SET": lambda: client.set(KEY, VALUE),
        "MULTI": lambda: client.pipeline().set(KEY, VALUE).execute(),
        "fenced": lambda: held.run(("SET", KEY, VALUE)),
        "fenced, mark": lambda: marked.run(("SET", KEY, VALUE)),
    }


def blocking_turn(call: Callable[[], object]) -> Turn:
    def turn(count: int) -> list[int]:
        nanos = []
        for _ in range(count):
            begun = time.perf_counter_ns()
            call()
            nanos.append(time.perf_counter_ns() - begun)
        return nanos

    return turn


def async_turn(runner: asyncio.Runner, call: Callable[[], Awaitable[object]]) -> Turn:
    async def turn(count: int) -> list[int]:
        nanos = []
        for _ in range(count):
            begun = time.perf_counter_ns()
            await call()
            nanos.append(time.perf_counter_ns() - begun)
        return nanos

    return lambda count: runner.run(turn(count))


def compare(client: str, turns: dict[str, Turn], rounds: int) -> None:
    medians: dict[str, list[float]] = {way: [] for way in turns}
    for _ in range(rounds):
        for way in random.sample(list(turns), len(turns)):
            turns[way](WARM_UP)
            medians[way].append(statistics.median(turns[way](CALLS)) / 1000)
    for way, own in medians.items():
        to_set, to_multi = (
            statistics.median(ours / theirs for ours, theirs in zip(own, medians[to], strict=True))
            for to in ("SET", "MULTI")
        )
        print(
            f"| {client} | {way} | {statistics.median(own):.1f} | {to_set:.2f} | {to_multi:.2f} |"
        )


def measure(url: str, rounds: int) -> None:
    print("| client | write | p50, µs | x SET | x MULTI |")
    print("| --- | --- | ---: | ---: | ---: |")
    with fencelock.connect(url) as locks, locks.lock("bench", ttl=600) as lease:
        with redis.Redis.from_url(url) as client:
            calls = ways(client, fencelock.fenced, lease)
            compare("redis", {way: blocking_turn(call) for way, call in calls.items()}, rounds)
        with asyncio.Runner() as runner:
            async_client = redis.asyncio.Redis.from_url(url)
            calls = ways(async_client, fencelock.aio.fenced, lease)
            turns = {way: async_turn(runner, call) for way, call in calls.items()}
            compare("redis.asyncio", turns, rounds)
            runner.run(async_client.aclose())


def main(rounds: int) -> None:
    server = Server("redis-server", CORE)
    try:
        os.sched_setaffinity(0, {CORE})
        print(f"{server.kind} {server.version}, redis-py {redis.__version__}\n")
        measure(server.url, rounds)
    finally:
        server.stop()


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else ROUNDS)
