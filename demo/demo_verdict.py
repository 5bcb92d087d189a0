"""The record of a run of `make demo`, and the checks of the lock's guarantees against it."""

import statistics
from collections.abc import Iterator
from dataclasses import dataclass, field

MS = 1_000_000
# A waiter polls the lock at least this often (core/src/protocol/redis/README.md: a third of the
# window, which is at least 3 s). So a dead holder blocks others for at most its TTL plus this.
HEARTBEAT_S = 1.0
SLACK_S = 0.5


@dataclass
class Hold:
    """One hold of the lock by one process. Times are nanoseconds of CLOCK_MONOTONIC."""

    requested_at: int
    acquired_at: int
    fence: int
    released_at: int | None = None
    number: int | None = None


@dataclass
class Process:
    label: str
    language: str
    pid: int
    killed_at: int | None = None
    status: int | None = None
    holds: list[Hold] = field(default_factory=list)


@dataclass(frozen=True)
class Step:
    """A hold together with its process: one step in the run's timeline."""

    process: Process
    hold: Hold

    @property
    def end(self) -> int:
        """The time at which the lock was released, or its holder was killed."""
        return self.hold.released_at or self.process.killed_at or 0


@dataclass
class Run:
    processes: list[Process]
    rounds: int
    ttl_s: float
    counter: int

    def __post_init__(self) -> None:
        steps = [Step(process, h) for process in self.processes for h in process.holds]
        self.steps = sorted(steps, key=lambda step: step.hold.acquired_at)

    @property
    def increments(self) -> int:
        return sum(step.hold.number is not None for step in self.steps)

    def pairs(self) -> Iterator[tuple[Step, Step]]:
        return zip(self.steps, self.steps[1:], strict=False)

    def handoffs_ms(self) -> list[float]:
        """The times from just before a release until a waiter in another process has acquired."""
        return [
            (after.hold.acquired_at - before.end) / MS
            for before, after in self.pairs()
            if before.process is not after.process
            and before.process.killed_at != before.end
            and after.hold.requested_at < before.end
        ]

    def recovery_s(self) -> float | None:
        """The time from the kill until the next holder has acquired; None without one."""
        for before, after in self.pairs():
            if before.hold.released_at is None:
                return (after.hold.acquired_at - before.end) / 1e9
        return None

    def checks(self) -> Iterator[tuple[bool, str]]:
        """Yields for each guarantee whether it was kept, and its description."""
        living = [p for p in self.processes if p.killed_at is None]
        whole = all(p.status == 0 and len(p.holds) == self.rounds for p in living)
        yield whole, f"the {len(living)} living processes made all their {self.rounds} increments"

        killed = [p for p in self.processes if p.killed_at is not None]
        held = [p for p in killed if p.holds and p.holds[-1].released_at is None]
        yield len(killed) == len(held) == 1, "one process was killed while it held the lock"

        apart = all(before.end <= after.hold.acquired_at for before, after in self.pairs())
        yield apart, f"never two holders at a time, in {len(self.steps)} holdings"

        growing = all(a.hold.fence < b.hold.fence for a, b in self.pairs())
        yield growing, "every holding got a larger fence than the one before"

        numbers = [step.hold.number for step in self.steps if step.hold.number is not None]
        in_order = numbers == list(range(1, self.increments + 1))
        yield (
            in_order and self.counter == self.increments,
            f"no update was lost: {self.increments} increments, the counter says {self.counter}",
        )

        recovery, limit = self.recovery_s(), self.ttl_s + HEARTBEAT_S + SLACK_S
        yield (
            recovery is not None and recovery <= limit,
            f"the killed holder's lock came free in time (at most {limit:g} s)",
        )


def percentile(values: list[float], percent: int) -> float:
    if len(values) < 2:
        return values[0] if values else float("nan")
    return statistics.quantiles(values, n=100, method="inclusive")[percent - 1]
