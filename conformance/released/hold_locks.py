"""Takes each kind of lock that the installed release has, prints them, and waits to be killed.

write_stores.py runs this with a release's Python. The argument is a URL.
"""

from __future__ import annotations

import json
import sys
import threading
import time
from contextlib import suppress

import fencelock

TTL = 3600

client = fencelock.connect(sys.argv[1])
facts: list[list[object]] = []
leases: list[fencelock.Lease] = []


def hold(lock: fencelock.Lock, label: str) -> None:
    lease = lock.acquire(timeout=30)
    leases.append(lease)
    facts.append(["holder", lock.name, lease.fence, getattr(lease, "slot", 0), label])


def join_queue(name: str, label: str) -> None:
    before, deadline = client.inspect(name).waiters, time.monotonic() + 30
    threading.Thread(target=client.lock(name, ttl=TTL, label=label).acquire, daemon=True).start()
    while client.inspect(name).waiters == before:
        assert time.monotonic() < deadline, f"{label} did not join the queue"
        time.sleep(0.01)
    facts.append(["waiter", name, label])


# On Redis, each form of name has side keys of another form. Early releases refuse `{}` in a name.
for name in ("free", "{tenant}:free", "free:{}", "frei-ü"):
    with suppress(fencelock.InvalidArgumentError), client.lock(name) as released:
        facts.append(["free", name, released.fence])
for name in ("exclusive", "queue", "billing@monday"):
    hold(client.lock(name, ttl=TTL, label="old holder"), "old holder")
for label in ("first waiter", "second waiter"):
    join_queue("queue", label)

# The first release had only exclusive locks.
if hasattr(client, "once"):
    for label in ("first", "second"):
        hold(client.lock("readers", ttl=TTL, label=label, shared=True), label)
        hold(client.lock("slots", ttl=TTL, label=label, slots=3), label)
    # Redis stores a single reader in another way than several.
    hold(client.lock("reader", ttl=TTL, label="alone", shared=True), "alone")
    assert client.once("report", "monday", lambda: None)
    facts.append(["done", "report", "monday"])

print(json.dumps(facts), flush=True)
threading.Event().wait()
