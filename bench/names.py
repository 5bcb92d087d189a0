"""Measures what released names leave in each store, and in the client's memory.

    cargo build -p fencelock-testserver
    FENCELOCK_PROFILE=release scripts/build/python.sh
    .venv/bin/python bench/names.py [STORE ...] [--names 100000,1000000]

Each name is locked once. The client stays open while the store is tidied: on a file and on Redis
that takes up to four minutes, and on ZooKeeper a minute for each 10,000 names.
"""

import argparse
import asyncio
import gc
import os
import re
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

import fencelock
import fencelock.aio

ROOT = Path(__file__).resolve().parent.parent
TESTSERVER = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "debug/fencelock-testserver"
IN_FLIGHT = 64
# The entries that may stay after tidying, such as a store's own keys and nodes.
FEW = 10
# A store whose entries don't get fewer for this long is not being tidied.
PATIENCE_S = 300.0
COUNT_ROWS = """import sqlite3, sys
print(*sqlite3.connect(sys.argv[1], uri=True).execute("SELECT count(*) FROM lock").fetchone())"""


@dataclass(frozen=True)
class Size:
    entries: int
    """The rows, keys or nodes."""
    bytes: int

    def __str__(self) -> str:
        return f"{self.entries:,} entries, {self.bytes / 1e6:.2f} MB"


@dataclass(frozen=True)
class Store:
    url: str
    size: Callable[[], Size]
    skip_an_hour: Callable[[], object] | None = None
    """Advances the clock of a store that tidies only hourly."""
    vacuum: Callable[[], object] = lambda: None


@contextmanager
def private_server(*arguments: str) -> Iterator[str]:
    """Yields the URL of a server that stops when its standard input closes."""
    pipe = subprocess.PIPE
    with subprocess.Popen([TESTSERVER, *arguments], stdin=pipe, stdout=pipe, text=True) as server:
        assert server.stdout
        url = server.stdout.readline().strip()
        if not url:
            raise RuntimeError(f"{TESTSERVER} started no server")
        yield url


def request_all(url: str, request: bytes) -> str:
    """Sends a request, and reads until the server closes the connection."""
    address = urlsplit(url)
    with socket.create_connection((address.hostname, address.port or 0), timeout=60) as connection:
        connection.sendall(request)
        return connection.makefile().read()


def number(pattern: str, text: str) -> int:
    found = re.search(pattern, text)
    if found is None:
        raise RuntimeError(f"no {pattern} in {text!r}")
    return int(found[1])


@contextmanager
def memory() -> Iterator[Store]:
    """The store is part of the client's memory, and has no size of its own."""
    yield Store("memory:", lambda: Size(0, 0))


@contextmanager
def file() -> Iterator[Store]:
    with tempfile.TemporaryDirectory(prefix="fencelock-bench-") as folder:
        path = Path(folder) / "locks.db"
        # Count in another process: closing the file in this one could end the client's locks on it.
        count = [sys.executable, "-S", "-c", COUNT_ROWS, f"file:{path}?mode=ro"]

        def size() -> Size:
            files = Path(folder).glob("locks.db*")
            return Size(int(subprocess.check_output(count)), sum(f.stat().st_size for f in files))

        yield Store(f"file:{path}", size)


@contextmanager
def redis() -> Iterator[Store]:
    with private_server() as url:

        def size() -> Size:
            reply = request_all(url, b"DBSIZE\r\nINFO memory\r\nQUIT\r\n")
            return Size(number(r"^:(\d+)", reply), number(r"used_memory:(\d+)", reply))

        yield Store(url, size)


@contextmanager
def postgres() -> Iterator[Store]:
    with private_server("postgres") as url:
        hours = 0

        def sql(statement: str) -> str:
            return subprocess.check_output(["psql", "-XAtq", url, "-c", statement], text=True)

        def size() -> Size:
            reply = sql(
                "SELECT (SELECT count(*) FROM fencelock.lock), sum(pg_total_relation_size(oid)) "
                "FROM pg_class WHERE relnamespace = 'fencelock'::regnamespace AND relkind = 'r'"
            )
            return Size(*map(int, reply.split("|")))

        def skip_an_hour() -> None:
            nonlocal hours
            hours += 1
            sql(
                "CREATE OR REPLACE FUNCTION fencelock.clock() RETURNS bigint LANGUAGE sql AS $$ "
                "SELECT (pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) * 1000000)"
                f"::bigint + {hours * 3601_000_000} $$"
            )

        yield Store(url, size, skip_an_hour, lambda: sql("VACUUM fencelock.lock"))


@contextmanager
def zookeeper() -> Iterator[Store]:
    # Options that are set already come last, and so can raise znode.container.maxPerMinute.
    options = "-Xmx2g -Dzookeeper.forceSync=no -Dzookeeper.4lw.commands.whitelist=*"
    os.environ["_JAVA_OPTIONS"] = f"{options} {os.environ.get('_JAVA_OPTIONS', '')}"
    with private_server("zookeeper") as url:

        def size() -> Size:
            # Retry once, as an overloaded server may close the connection without a reply.
            reply = request_all(url, b"mntr") or request_all(url, b"mntr")
            nodes = number(r"zk_znode_count\s+(\d+)", reply)
            return Size(nodes, number(r"zk_approximate_data_size\s+(\d+)", reply))

        yield Store(url, size)


STORES = {store.__name__: store for store in (memory, file, postgres, zookeeper, redis)}


def client_memory() -> str:
    gc.collect()
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    return f"client {pages * resource.getpagesize() / 1e6:.1f} MB"


@contextmanager
def connect(url: str) -> Iterator[Callable[[range], None]]:
    """Yields a function that locks the name of each number once, in the cheapest way."""
    if url.startswith("file:"):
        with fencelock.connect(url) as blocking:

            def in_turn(numbers: range) -> None:
                for order in numbers:
                    with blocking.lock(f"order-{order}"):
                        pass

            yield in_turn
        return

    async def open_client() -> fencelock.aio.Client:
        return await fencelock.aio.connect(url)

    async def work(remaining: Iterator[int]) -> None:
        for order in remaining:
            async with client.lock(f"order-{order}"):
                pass

    async def at_once(remaining: Iterator[int]) -> None:
        await asyncio.gather(*(work(remaining) for _ in range(IN_FLIGHT)))

    with asyncio.Runner() as runner:
        client = runner.run(open_client())
        yield lambda numbers: runner.run(at_once(iter(numbers)))
        runner.run(client.close())


def wait_until_tidied(store: Store) -> None:
    fewest, since = store.size().entries, time.monotonic()
    while fewest > FEW and time.monotonic() - since < PATIENCE_S:
        time.sleep(5)
        if (entries := store.size().entries) < fewest:
            fewest, since = entries, time.monotonic()


def measure(name: str, count: int, per_hour: int) -> None:
    def report(when: str) -> None:
        print(f"{name}, {when}: {store.size()}; {client_memory()}", flush=True)

    with STORES[name]() as store, connect(store.url) as lock_each:
        report(f"before {count:,} names")
        step = per_hour if store.skip_an_hour else count
        for first in range(0, count, step):
            end, begun = min(first + step, count), time.monotonic()
            lock_each(range(first, end))
            report(f"{end:,} names released in {time.monotonic() - begun:.0f} s")
            begun = time.monotonic()
            if store.skip_an_hour:
                store.skip_an_hour()
                lock_each(range(1))
            wait_until_tidied(store)
            store.vacuum()
            report(f"{end:,} names, {time.monotonic() - begun:.0f} s later")


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("stores", nargs="*", metavar="STORE", help=", ".join(STORES))
    parser.add_argument("--names", default="100000,1000000", help="the numbers of names")
    parser.add_argument(
        "--per-hour",
        type=int,
        default=100_000,
        help="on PostgreSQL, the names after which the clock skips an hour",
    )
    options = parser.parse_args()
    if unknown := set(options.stores) - set(STORES):
        parser.error(f"no such store: {', '.join(sorted(unknown))}")
    runs = [
        (name, count) for name in options.stores or STORES for count in options.names.split(",")
    ]
    if len(runs) == 1:
        measure(runs[0][0], int(runs[0][1]), options.per_hour)
        return
    # Each run has its own process, as memory that an earlier run has freed could hide a leak.
    for name, count in runs:
        arguments = [name, f"--names={count}", f"--per-hour={options.per_hour}"]
        subprocess.run([sys.executable, __file__, *arguments], check=True)


if __name__ == "__main__":
    main()
