"""Takes each kind of lock that the installed release has, prints them, and waits to be killed.

write_stores.py runs this once for each backend. The argument is a URL.
"""

from __future__ import annotations

import json
import sys
import threading
import time

import fencelock
import fencelock.redis
import redis

TTL = 3600
PERIOD = 7 * 24 * 3600

url = sys.argv[1]
backend = url.partition(":")[0]
client = fencelock.connect(url)
facts: list[list[object]] = []
leases: list[fencelock.Lease] = []


def hold(lock: fencelock.Lock, label: str) -> None:
    lease = lock.acquire(timeout=30)
    leases.append(lease)
    facts.append(["holder", lock.name, lease.fence, lease.slot, label])


def join_queue(name: str, label: str) -> None:
    before, deadline = client.inspect(name).waiters, time.monotonic() + 30
    threading.Thread(target=client.lock(name, ttl=TTL, label=label).acquire, daemon=True).start()
    while client.inspect(name).waiters == before:
        assert time.monotonic() < deadline, f"{label} did not join the queue"
        time.sleep(0.01)
    facts.append(["waiter", name, label])


def hold_fixed(data: redis.Redis, name: str, timeout: int | None, token: str | None) -> None:
    lock = fencelock.redis.Lock(data, name, timeout=timeout)
    assert lock.acquire(token=token)
    [holder] = client.inspect(name).holders
    facts.append(["holder", name, holder.fence, 0, holder.label])
    facts.append(["fixed", name, lock.local.token.decode()])


if backend == "kubernetes":
    # The grant that creates a Lease stores its fence in another way than later grants.
    for name in ("free", "frei-ü", "exclusive", "queue", "detached"):
        client.lock(name).acquire().release()

# On Redis, each form of name has side keys of another form.
for name in ("free", "{tenant}:free", "free:{}", "frei-ü"):
    with client.lock(name) as released:
        facts.append(["free", name, released.fence])
for name in ("exclusive", "queue", "billing@monday", "a/b%ü"):
    hold(client.lock(name, ttl=TTL, label="old holder"), "old holder")
members = [client.lock(name, ttl=TTL, label="old set") for name in ("cart1", "cart2")]
held_set = client.lock_all(members).acquire(timeout=30)
facts += [["holder", lease.name, lease.fence, lease.slot, "old set"] for lease in held_set]
for label in ("first waiter", "second waiter"):
    join_queue("queue", label)

if backend != "kubernetes":
    for label in ("first", "second"):
        hold(client.lock("readers", ttl=TTL, label=label, shared=True), label)
        hold(client.lock("slots", ttl=TTL, label=label, slots=3), label)
    # Redis stores a single reader in another way than several.
    hold(client.lock("reader", ttl=TTL, label="alone", shared=True), "alone")

if backend != "zookeeper":
    assert client.once("report", "monday", lambda: None)
    facts.append(["done", "report", "monday"])
    assert client.every("cleanup", PERIOD, lambda: None, label="old host")
    [marker] = client.inspect("cleanup:every:done").holders
    facts.append(["periodic", "cleanup", marker.label.split()[1].removeprefix("due=")])
    hold(client.lock("detached", ttl=TTL, label="old holder"), "old holder")
    facts.append(["detached", "detached", leases[-1].detach()])

if backend == "redis":
    data = redis.Redis.from_url(url)
    hold_fixed(data, "fixed", 48 * TTL, None)
    hold_fixed(data, "endless", None, None)
    hold_fixed(data, "chosen", TTL, "job-7")
    fencelock.fenced(data, leases[0], mark="total:mark").run(("SET", "total", 5))
    facts.append(["mark", leases[0].name, "total:mark"])

print(json.dumps(facts), flush=True)
threading.Event().wait()
