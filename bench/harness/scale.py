"""The formulas for sizing a server, and the measured costs that they use."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Self

from harness.script_cases import EXTEND, HANDED_OVER, POLL_LONG_QUEUE

# Renewals come each third of the TTL, heartbeats each third of the window or up to 10 % sooner.
RENEWALS_PER_TTL = 3
HEARTBEAT_JITTER = 0.95
# Redis 7.0 checks once a second, and frees the buffer of a connection that has been idle for more
# than two whole seconds.
BUFFER_S = 3.0


@dataclass(frozen=True)
class Range:
    """A cost's range: `low` on a saturated server, `high` on one that wakes up for each call."""

    low: float
    high: float

    def times(self, number: float) -> Range:
        return Range(self.low * number, self.high * number)

    def plus(self, other: float) -> Range:
        return Range(self.low + other, self.high + other)


@dataclass(frozen=True)
class Costs:
    """What bench/server_cost.py measured on one server."""

    call: dict[str, Range]
    memory: dict[str, Any]

    @classmethod
    def read(cls, path: Path, server: str) -> Self:
        figures = json.loads(path.read_text())[server]
        call = {
            cost["case"]: Range(cost["own_us"] / 1e6, cost["alone_us"] / 1e6)
            for cost in figures["cost"]
        }
        return cls(call, figures["memory"])

    def waiter(self, queue: float) -> float:
        """Returns the bytes per waiter, for the measured queue length nearest to `queue`."""
        lengths = {int(length): size for length, size in self.memory["waiter"].items()}
        return float(lengths[min(lengths, key=lambda length: abs(length - queue))])


@dataclass(frozen=True)
class Load:
    clients: int
    active: int
    """Clients that use locks from one event loop or thread. The others have only connected."""
    ttl_s: float

    @property
    def window_s(self) -> float:
        return min(max(self.ttl_s, 3.0), 30.0)

    def connections(self) -> int:
        return self.clients + self.active

    def subscriptions(self) -> int:
        return self.clients

    def renewals_per_s(self, leases: int) -> float:
        return leases * RENEWALS_PER_TTL / self.ttl_s

    def heartbeats_per_s(self, waiting: int) -> float:
        """`waiting` counts (client, lock) pairs: the tasks of a client share one heartbeat."""
        return waiting * RENEWALS_PER_TTL / self.window_s / HEARTBEAT_JITTER

    def connected_bytes(self, costs: Costs) -> float:
        each = float(costs.memory["connection"])
        listening = float(costs.memory["subscription"])
        return self.connections() * each + self.subscriptions() * listening

    def buffers_bytes(self, costs: Costs, per_s: float) -> float:
        """Returns the extra buffer memory if the active connections get `per_s` calls a second."""
        each = float(costs.memory["used_connection"]) - float(costs.memory["connection"])
        return min(float(self.active), per_s * BUFFER_S) * each

    def renewal_cost(self, costs: Costs, leases: int) -> Range:
        """Returns the share of the server's core that renewing these leases takes."""
        cron = self.connections() * costs.memory["cron_us"] / 1e6
        return costs.call[EXTEND].times(self.renewals_per_s(leases)).plus(cron)

    def waiting_cost(self, costs: Costs, waiting: int) -> Range:
        cron = self.connections() * costs.memory["cron_us"] / 1e6
        return costs.call[POLL_LONG_QUEUE].times(self.heartbeats_per_s(waiting)).plus(cron)

    def handoff_cost(self, costs: Costs) -> Range:
        """Returns the server's CPU seconds per hand-off."""
        return costs.call[HANDED_OVER]
