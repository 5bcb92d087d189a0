"""Measures the server's memory per lock, waiter and connection, and its CPU per connection."""

import time
from collections.abc import Iterable
from dataclasses import dataclass

from harness.connection import Connection
from harness.script_cases import HOLDER, Call, Scripts, acquire, channel, lock, release
from harness.server import Server

LENGTHS = (1, 10, 100, 1_000, 10_000)
# The server frees a connection's buffers some seconds after their last use.
SETTLE_S = 10.0
IDLE_S = 5.0


@dataclass(frozen=True)
class Footprint:
    held: float
    record: float
    waiter: dict[int, float]
    """Bytes per waiter by queue length, where each waiter belongs to a different client."""
    connection: float
    used_connection: float
    subscription: float
    cron_us: float
    """CPU time per idle connection and second."""


def footprint(server: Server, keys: int, connections: int) -> Footprint:
    control = Connection(server.port)
    scripts = Scripts(control)

    def grown(calls: Iterable[Call], than: int) -> int:
        control.request_all(scripts.command(call) for call in calls)
        return server.memory_bytes() - than

    try:
        server.flush_all()
        empty = server.memory_bytes()
        held = grown((acquire(lock(n), HOLDER, 0) for n in range(keys)), empty)
        record = grown((release(lock(n), HOLDER) for n in range(keys)), empty)
        waiter = {}
        for length in LENGTHS:
            if length > keys:
                continue
            locks = keys // length
            server.flush_all()
            before = grown((acquire(lock(n), HOLDER, 0) for n in range(locks)), 0)
            # Not mode P, in which a new waiter would remove a queue head that has no subscriber.
            waiting = (acquire(lock(n % locks), n, n, True, "-") for n in range(keys))
            waiter[length] = grown(waiting, before) / keys
        server.flush_all()
        return Footprint(held / keys, record / keys, waiter, *_connections(server, connections))
    finally:
        control.close()


def _connections(server: Server, count: int) -> tuple[float, float, float, float]:
    """Returns bytes per idle, recently used and subscribed connection, and CPU µs per second."""
    time.sleep(SETTLE_S)
    empty, quiet = server.memory_bytes(), _busy_s(server)
    crowd = [Connection(server.port) for _ in range(count)]
    try:
        for wire in crowd:
            wire.request("HELLO", "3")
        time.sleep(SETTLE_S)
        idle, busy = server.memory_bytes(), _busy_s(server)
        for wire in crowd:
            wire.request("PING")
        used = server.memory_bytes()
        for number, wire in enumerate(crowd):
            wire.request("SUBSCRIBE", channel(number))
        time.sleep(SETTLE_S)
        subscribed = server.memory_bytes()
    finally:
        for wire in crowd:
            wire.close()
    per = ((idle - empty), (used - empty), (subscribed - idle))
    return per[0] / count, per[1] / count, per[2] / count, (busy - quiet) * 1e6 / count / IDLE_S


def _busy_s(server: Server) -> float:
    start = server.cpu_seconds()
    time.sleep(IDLE_S)
    return server.cpu_seconds() - start
