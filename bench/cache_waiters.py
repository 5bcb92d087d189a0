"""Measures how soon 500 waiters have a cache's new value, over a delayed network.

Run bench/cache_waiters.py after `FENCELOCK_PROFILE=release scripts/build/python.sh`. It compares
the manual's recipe in Python with waiting on an exclusive lock. The time counts from the end of the
computation until the last waiter has returned. A proxy delays each byte, and has a core for itself.
The server and the waiters, which are threads in several processes, share another one.
"""

from __future__ import annotations

import argparse
import os
import re
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path

import fencelock
from harness import pinned
from harness.contenders import BENCH
from harness.figures import row, table_header
from harness.proxy import Proxy
from harness.server import Server

PAGE = BENCH.parent / "docs/guides/recipes.md"
CORE = max(pinned.ALLOWED)
QUEUE_LIMIT_S = 30
VALUE = "x" * 100
EXCLUSIVE = """
import fencelock
from clients import locks, r

def cached(key, compute):
    if (value := r.get(key)) is not None:
        return value
    with locks.lock(f"fill:{key}", ttl=10).acquire() as lease:
        if (value := r.get(key)) is None:
            value = compute()
            fencelock.fenced(r, lease).run(("SET", key, value, "EX", 300))
        return value
"""
# The title of each way to wait, by its module.
WAYS = {"cache": "the recipe", "exclusive": "an exclusive lock"}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--ms", type=float, default=4, help="delay per round trip")
    add("--processes", type=int, default=10)
    add("--threads", type=int, default=50, help="waiters per process")
    add("--rounds", type=int, default=5)
    add("--wait", metavar="MODULES", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if len(pinned.ALLOWED) < 2 and not args.wait:
        parser.error("the proxy needs a core of its own, and this process has only one")
    return args


def write_modules(folder: Path) -> None:
    example = re.compile(r"<!-- recipes/(\w+\.py) -->\n```python\n(.*?)^```$", re.M | re.S)
    for name, code in [*example.findall(PAGE.read_text()), ("exclusive.py", EXCLUSIVE)]:
        (folder / name).write_text(code)


def load(way: str) -> Callable[[str, Callable[[], str]], str]:
    cached: Callable[[str, Callable[[], str]], str] = import_module(way).cached
    return cached


def run_waiters(folder: str, threads: int) -> None:
    """For each line `WAY KEY`, prints when the last of this process's waiters had the value."""
    sys.path.insert(0, folder)

    def wait(way: str, key: str) -> float:
        if load(way)(key, lambda: "computed again") != VALUE:
            raise RuntimeError(f"a waiter for {key} has computed the value again")
        return time.monotonic()

    with ThreadPoolExecutor(threads) as pool:
        for line in sys.stdin:
            calls = [pool.submit(wait, *line.split()) for _ in range(threads)]
            print(max(call.result() for call in calls), flush=True)


def wait_for_queue(client: fencelock.Client, lock: str, waiters: int) -> None:
    deadline = time.monotonic() + QUEUE_LIMIT_S
    while client.inspect(lock).waiters < waiters:
        if time.monotonic() > deadline:
            raise RuntimeError(f"{waiters} waiters have not queued within {QUEUE_LIMIT_S} s")
        time.sleep(0.02)


def measure(
    way: str, key: str, processes: list[subprocess.Popen[bytes]], threads: int, url: str
) -> float:
    """Fills one key, and returns the seconds until its last waiter has the value."""
    computed = 0.0

    def compute() -> str:
        nonlocal computed
        # The processes queue in turn, as the proxy can't accept all their connections at once.
        for count, process in enumerate(processes, 1):
            assert process.stdin
            process.stdin.write(f"{way} {key}\n".encode())
            process.stdin.flush()
            wait_for_queue(client, f"fill:{key}", count * threads)
        computed = time.monotonic()
        return VALUE

    with fencelock.connect(url) as client:
        load(way)(key, compute)
        return max(float(one.stdout.readline()) for one in processes if one.stdout) - computed


def main(args: argparse.Namespace) -> None:
    os.sched_setaffinity(0, {CORE})
    # Each waiter has a connection of redis-py, for which the proxy needs two descriptors.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    times: dict[str, list[float]] = {way: [] for way in WAYS}
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        write_modules(Path(folder))
        server = Server("redis-server", CORE)
        stack.callback(server.stop)
        proxy = Proxy(server, min(pinned.ALLOWED))
        stack.callback(proxy.stop)
        proxy.set_round_trip(args.ms)
        sys.path.insert(0, folder)
        os.environ["FENCELOCK_URL"] = proxy.url
        command = [sys.executable, __file__, f"--wait={folder}", f"--threads={args.threads}"]
        processes = [
            stack.enter_context(pinned.start(command, CORE, sys.stderr.fileno()))
            for _ in range(args.processes)
        ]
        for number in range(args.rounds):
            for way in WAYS:
                key = f"{way}-{number}"
                times[way].append(measure(way, key, processes, args.threads, server.url))
    title = f"{args.processes * args.threads} waiters, {args.ms:g} ms"
    print(*table_header(title, "median, s", "fastest", "slowest"), sep="\n")
    for way, own in times.items():
        print(row(WAYS[way], *(f"{pick(own):.2f}" for pick in (statistics.median, min, max))))


if __name__ == "__main__":
    arguments = parse_arguments()
    if arguments.wait:
        run_waiters(arguments.wait, arguments.threads)
    else:
        main(arguments)
