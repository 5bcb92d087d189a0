"""Drives kazoo's own lock, a foreign client on the same nodes. See ../README.md."""

import time
from urllib.parse import urlparse

from kazoo.client import KazooClient  # type: ignore[import-untyped]
from kazoo.exceptions import LockTimeout  # type: ignore[import-untyped]
from kazoo.recipe.lock import Lock  # type: ignore[import-untyped]
from redis_py import Fields, now, serve, unknown

clients: dict[str, KazooClient] = {}
leases: dict[str, Lock] = {}

# The remaining time to report, in ns. A kazoo lock has no TTL: it lasts as long as its session.
REMAINING = 60_000_000_000
HANG_LIMIT = 60


def connect(args: Fields) -> str:
    url = urlparse(args["url"])
    client = KazooClient(hosts=url.netloc + url.path, timeout=HANG_LIMIT)
    client.start(HANG_LIMIT)
    clients[args["client"]] = client
    return "ok"


def acquire(args: Fields, blocking: bool) -> str:
    held = clients[args["client"]].Lock(f"/{args['name']}", "a kazoo")
    limit = int(args["timeout"]) / 1000 if "timeout" in args else None
    try:
        if not held.acquire(blocking=blocking, timeout=limit):
            return "ok busy=1"
    except LockTimeout:
        return "err acquire_timeout"
    leases[args["lease"]] = held
    return f"ok at={now()} remaining={REMAINING}"


def release(args: Fields) -> str:
    at = now()
    leases.pop(args["lease"]).release()
    return f"ok at={at}"


def sections(args: Fields) -> str:
    held = clients[args["client"]].Lock(f"/{args['name']}")
    spans = []
    for _ in range(int(args["n"])):
        held.acquire(timeout=int(args["timeout"]) / 1000)
        begun = now()
        time.sleep(0.001)
        spans.append(f"0:{begun}:{now()}")
        held.release()
    return "ok spans=" + ",".join(spans)


def execute(op: str, args: Fields) -> str:
    match op:
        case "hello":
            return "ok name=kazoo can="
        case "connect":
            return connect(args)
        case "acquire" | "try":
            return acquire(args, blocking=op == "acquire")
        case "release":
            return release(args)
        case "sections":
            return sections(args)
    return unknown(op)


if __name__ == "__main__":
    serve(execute)
