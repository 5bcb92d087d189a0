"""Measures the time from killing a primary to its replacement, and to the next grant.

bench/takeover.py [ROUNDS]. It uses three Sentinels, and then a cluster; both detect a failure after
0.5 s. `a new primary` is when a replica reports that role, and `a grant` is when a Python client
has acquired a free lock.
"""

import os
import signal
import statistics
import sys
import threading
import time
from pathlib import Path
from typing import Any

import fencelock
import redis

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "scripts"))
from private_server import cargo_build, private_server

LIMIT_S = 60.0


def replicas(primary: Any) -> list[Any]:
    found = primary.info("replication")
    each = [value for key, value in found.items() if key.startswith("slave") and "port" in value]
    return [redis.Redis(port=replica["port"]) for replica in each]


def primary_of(kind: str, url: str, lock: str) -> Any:
    hosts = url.partition("://")[2].partition("/")[0].split(",")
    first: Any = redis.Redis(port=int(hosts[0].rpartition(":")[2]), decode_responses=True)
    if kind == "sentinel":
        (_, port) = first.execute_command("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "locks")
        return redis.Redis(port=int(port))
    slot = first.execute_command("CLUSTER", "KEYSLOT", lock)
    for node in first.execute_command("CLUSTER", "SLOTS"):
        if node[0] <= slot <= node[1]:
            return redis.Redis(port=node[2][1])
    raise SystemExit("no server has the lock")


def measure_takeover(kind: str) -> tuple[float, float]:
    """Returns the seconds from the kill to the promotion of a replica, and to the grant."""
    with private_server("debug", kind) as url, fencelock.connect(url) as client:
        client.lock("warm").acquire().release()
        primary = primary_of(kind, url, "warm")
        others = replicas(primary)
        replaced = threading.Event()
        moments: dict[str, float] = {}

        def watch() -> None:
            deadline = time.monotonic() + LIMIT_S
            while not any(other.execute_command("ROLE")[0] == b"master" for other in others):
                if time.monotonic() > deadline:
                    return
                time.sleep(0.002)
            moments["replaced"] = time.monotonic()
            replaced.set()

        watcher = threading.Thread(target=watch)
        process = int(primary.info("server")["process_id"])
        begun = time.monotonic()
        os.kill(process, signal.SIGKILL)
        watcher.start()
        client.lock("warm").acquire(timeout=LIMIT_S).release()
        granted = time.monotonic()
        watcher.join()
        return moments["replaced"] - begun, granted - begun


def main() -> None:
    rounds = int(sys.argv[1]) if len(sys.argv) > 1 else 9
    cargo_build("-p", "fencelock-testserver")
    print("| s, median (all) | a new primary | a grant | later by |")
    print("| --- | ---: | ---: | ---: |")
    for kind in ("sentinel", "cluster"):
        turns = [measure_takeover(kind) for _ in range(rounds)]
        cells = []
        for own in (*zip(*turns, strict=True), [granted - new for new, granted in turns]):
            low, high = min(own), max(own)
            cells.append(f"{statistics.median(own):.2f} ({low:.2f} to {high:.2f})")
        print(f"| {kind} | {' | '.join(cells)} |", flush=True)


if __name__ == "__main__":
    main()
