"""fencelock's blocking `lock_all` for bench/sets.py: `sets_py.py CLIENTS URL`."""

import sys
import time
from concurrent.futures import ThreadPoolExecutor

import fencelock
from py_serve import now_ns, say


def take_sets(client: fencelock.Client, request: str) -> list[int]:
    kind, prefix, size, until, hold_ms = request.split()
    moments: list[int] = []
    while not moments or now_ns() < int(until):
        number = len(moments) if kind == "free" else 0
        names = [f"{prefix}-{number}-{i}" for i in range(int(size))]
        requested = now_ns()
        with client.lock_all(map(client.lock, names)) as leases:
            acquired = now_ns()
            assert len(leases) == len(names), f"got only {len(leases)} locks"
            if int(hold_ms):
                time.sleep(int(hold_ms) / 1000)
            released = now_ns()
        moments += [requested, acquired, released, now_ns()]
    return moments


def main() -> None:
    clients = [fencelock.connect(sys.argv[2]) for _ in range(int(sys.argv[1]))]
    with ThreadPoolExecutor(len(clients)) as pool:
        for line in sys.stdin:
            active = {"hello": [], "free": clients[:1], "contended": clients}[line.split()[0]]
            running = [pool.submit(take_sets, client, line) for client in active]
            say("ok", *(moment for moments in running for moment in moments.result()))


main()
