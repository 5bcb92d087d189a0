"""Counts the leases that outlast the failure of their primary.

bench/fail_over_leases.py sentinel|cluster MS kill|freeze TTL...

MS is `down-after-milliseconds` or `cluster-node-timeout`. For each TTL, ten clients hold a lease,
and their renewals are spread evenly. A frozen primary closes no connection, like a vanished host.
"""

import os
import re
import signal
import sys
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import fencelock
import redis
from takeover import primary_of, replicas

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "scripts"))
from private_server import cargo_build, private_server

HOLDERS = 10
HASH_TAG = "{a}"
SIGNALS = {"kill": signal.SIGKILL, "freeze": signal.SIGSTOP}


def configure(kind: str, url: str, ms: int) -> None:
    """Sets the failure detection, and undoes the settings that speed up the tests' Sentinels."""
    hosts = url.partition("://")[2].partition("/")[0].split(",")
    nodes: list[Any] = [redis.Redis(port=int(host.rpartition(":")[2])) for host in hosts]
    if kind == "cluster":
        # CLUSTER SLOTS would leave out a replica that has had nothing to copy yet.
        for port in re.findall(rb":(\d+)@", nodes[0].execute_command("CLUSTER", "NODES")):
            redis.Redis(port=int(port)).config_set("cluster-node-timeout", ms)
        return
    for sentinel in nodes:
        for command in (
            f"SET locks down-after-milliseconds {ms} failover-timeout 180000",
            "DEBUG info-period 10000 publish-period 2000",
        ):
            sentinel.execute_command("SENTINEL", *command.split())


def hold(url: str, ttls: list[float], clients: ExitStack) -> dict[float, list[fencelock.Lease]]:
    leases: dict[float, list[fencelock.Lease]] = {ttl: [] for ttl in ttls}
    starts = sorted((ttl / 3 * number / HOLDERS, ttl) for ttl in ttls for number in range(HOLDERS))
    begun = time.monotonic()
    for number, (start, ttl) in enumerate(starts):
        time.sleep(max(0, begun + start - time.monotonic()))
        client = clients.enter_context(fencelock.connect(url))
        leases[ttl].append(client.lock(f"{HASH_TAG}{number}", ttl=ttl).acquire())
    return leases


def main() -> None:
    kind, ms, failure, *rest = sys.argv[1:]
    ttls = [float(ttl) for ttl in rest]
    cargo_build("-p", "fencelock-testserver")
    with private_server("debug", kind) as url, ExitStack() as clients:
        configure(kind, url, int(ms))
        leases = hold(url, ttls, clients)
        primary = primary_of(kind, url, HASH_TAG)
        (replica,) = replicas(primary)
        process = int(primary.info("server")["process_id"])
        begun = time.monotonic()
        os.kill(process, SIGNALS[failure])
        while replica.execute_command("ROLE")[0] != b"master":
            time.sleep(0.02)
        print(f"{kind} {ms} {failure}: a new primary after {time.monotonic() - begun:.1f} s")
        time.sleep(max(0, begun + max(ttls) - time.monotonic()))
        for ttl, held in leases.items():
            print(f"  TTL {ttl:g} s: {sum(lease.is_held() for lease in held)} of {HOLDERS} kept")


if __name__ == "__main__":
    main()
