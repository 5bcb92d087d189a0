"""Measures the cost of one scrape of `fencelock exporter`, on a Redis with many locks.

bench/exporter.py [PROFILE]: `release`, the default, is built first; `debug` must be built already.
"""

from __future__ import annotations

import asyncio
import logging
import os
import re
import socket
import statistics
import subprocess
import sys
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import redis
from fencelock import aio

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "scripts"))
from private_server import TARGET, cargo_build, private_server

# Held locks, and keys of other programs.
CASES = [(100, 1_000_000), (10_000, 0), (100_000, 0)]
WAITERS = 100
SCRAPES = 5
FILL = "for i = 1, tonumber(ARGV[1]) do redis.call('SET', 'other:' .. i, '') end"
HEADINGS = [
    *("held locks", "other keys", "scrape", "exporter's CPU", "exporter's memory", "server's CPU"),
    *("series", "longest PING meanwhile", "without a scrape"),
]


def cpu(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def scrape(address: str) -> str:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with direct.open(address, timeout=600) as answer:
        return str(answer.read().decode())


def longest_ping(url: str, pool: ThreadPoolExecutor, address: str | None, seconds: float) -> float:
    """Returns the slowest PING during a scrape, or during `seconds` if `address` is None."""
    meanwhile = pool.submit(scrape, address) if address else pool.submit(time.sleep, seconds)
    longest = 0.0
    with socket.create_connection(("127.0.0.1", urlsplit(url).port)) as other:
        while not meanwhile.done():
            begun = time.perf_counter()
            other.sendall(b"PING\r\n")
            other.recv(7)
            longest = max(longest, time.perf_counter() - begun)
            time.sleep(0.001)
    return longest


def measure(url: str, server: int, exporter: int, address: str, held: int) -> list[str]:
    before, times = (cpu(exporter), cpu(server)), []
    for _ in range(SCRAPES):
        begun = time.perf_counter()
        page = scrape(address)
        times.append(time.perf_counter() - begun)
        assert f'fencelock_server_held_locks{{fencelock_group="default"}} {held}\n' in page, page
    ours, theirs = (cpu(exporter) - before[0]) / SCRAPES, (cpu(server) - before[1]) / SCRAPES
    took = statistics.median(times)
    with ThreadPoolExecutor(1) as pool:
        pings = [longest_ping(url, pool, each, took) for each in (address, None)]
    peak = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{exporter}/status").read_text())[0]
    return [
        *(f"{took:.2f} s", f"{ours:.2f} s", f"{int(peak) / 1024:.0f} MB", f"{theirs:.2f} s"),
        str(sum(not line.startswith("#") for line in page.splitlines())),
        *(f"{ping * 1000:.1f} ms" for ping in pings),
    ]


async def case(profile: str, url: str, held: int, others: int) -> list[str]:
    with redis.Redis.from_url(url, socket_timeout=600) as server:
        server.eval(FILL, 0, others)
        pid = server.info()["process_id"]
    async with await aio.connect(url) as client:
        # With this TTL no renewal adds to the server's time.
        locks = [client.lock(f"order-{number}", ttl=3600) for number in range(held)]
        leases = [await lock.acquire() for lock in locks]
        waiters = [asyncio.create_task(lock.acquire()) for lock in locks[:WAITERS]]
        command = [str(TARGET / profile / "fencelock"), "exporter", "--listen", "127.0.0.1:0"]
        command += ["--url", url, "--top-after", "0"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as exporter:
            assert exporter.stdout
            try:
                address = exporter.stdout.readline().strip()
                return await asyncio.to_thread(
                    measure, url, pid, exporter.pid, address, len(leases)
                )
            finally:
                exporter.terminate()
                for waiter in waiters:
                    waiter.cancel()


def main() -> None:
    profile = sys.argv[1] if sys.argv[1:] else "release"
    # Each waiter would warn that its own process holds the lock.
    logging.getLogger("fencelock").setLevel(logging.ERROR)
    if profile == "release":
        cargo_build("--release", "-p", "fencelock-cli", "-p", "fencelock-testserver")
    print("|", " | ".join(HEADINGS), "|\n" + "|---" * len(HEADINGS) + "|")
    for held, others in CASES:
        with private_server(profile) as url:
            row = asyncio.run(case(profile, url, held, others))
        print(f"| {held:,} | {others:,} |", " | ".join(row), "|", flush=True)


if __name__ == "__main__":
    main()
