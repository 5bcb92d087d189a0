"""A negative control for the torture test: a common lock with two bugs. See ../README.md.

It releases with DEL without checking the holder, and counts its fence with INCR.
"""

import time
import uuid
from typing import NamedTuple

from redis_py import Fields, clients, connect, now, serve, unknown


class Lease(NamedTuple):
    name: str
    fence: int
    deadline: int


leases: dict[str, Lease] = {}


def claim(lease: Lease) -> str:
    at = now()
    return f"ok at={at} fence={lease.fence} remaining={max(0, lease.deadline - at)}"


def acquire(args: Fields, timeout_seconds: float) -> str:
    client, name, ttl = clients[args["client"]], args["name"], int(args["ttl"])
    give_up = time.monotonic() + timeout_seconds
    while True:
        sent = now()
        if client.set(name, uuid.uuid4().hex, nx=True, px=ttl):
            # Subtract 1 % and 2 ms for clock drift, as fencelock does.
            deadline = sent + (ttl * 99 // 100 - 2) * 1_000_000
            lease = Lease(name, int(client.incr(f"{name}:fl:f")), deadline)
            client.expire(f"{name}:fl:f", 3600)
            leases[args["lease"]] = lease
            return claim(lease)
        if time.monotonic() >= give_up:
            return "ok busy=1" if timeout_seconds == 0 else "err acquire_timeout"
        time.sleep(0.01)


def release(args: Fields) -> str:
    at = now()
    lease = leases.pop(args["lease"])
    clients["c"].delete(lease.name)
    return f"ok at={at}"


def execute(op: str, args: Fields) -> str:
    match op:
        case "hello":
            return "ok name=reckless can=drop"
        case "connect":
            return connect(args)
        case "acquire":
            return acquire(args, int(args["timeout"]) / 1000)
        case "try":
            return acquire(args, 0)
        case "held":
            lease = leases[args["lease"]]
            return f"{claim(lease)} held={int(now() < lease.deadline)}"
        case "release" | "drop":
            return release(args)
    return unknown(op)


serve(execute)
