"""The adapter's side of the line protocol (bench/README.md), for synchronous Python."""

import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

Section = tuple[int, int, int]
"""When acquire was called, when it returned, and when release was called."""


@dataclass(frozen=True)
class Keep[Held]:
    """Functions that acquire a renewed lease with a TTL in s, and check that it is still held."""

    take: Callable[[str, float], Held]
    is_held: Callable[[Held], bool]
    most: int | None = None
    """Roughly the most leases that the library can keep."""


def now_ns() -> int:
    return time.clock_gettime_ns(time.CLOCK_MONOTONIC)


def say(*words: object) -> None:
    print(*words, flush=True)


def say_sections(sections: list[Section]) -> None:
    say("ok", *(moment for section in sections for moment in section))


def time_fresh_pairs(fresh: Callable[[str], None], prefix: str, count: int) -> list[int]:
    samples = []
    for number in range(count):
        name = f"{prefix}-{number}"
        start = now_ns()
        fresh(name)
        samples.append(now_ns() - start)
    return samples


def serve_fresh(name: str, fresh: Callable[[str], None]) -> None:
    """Answer the runner for a contender that only takes part in M1."""
    for line in sys.stdin:
        match line.split():
            case ["hello"]:
                say(f"ok name={name} ops=fresh poll_ms=0")
            case ["fresh", prefix, count]:
                say("ok", *time_fresh_pairs(fresh, prefix, int(count)))
            case _:
                say("err not understood:", line.strip())


def serve[Held](
    name: str,
    acquire: Callable[[str], Held],
    release: Callable[[Held], None],
    poll_ms: int = 0,
    keep: Keep[Held] | None = None,
    threads: bool = True,
    scopes: Callable[[str, int], list[int]] | None = None,
    connections: Callable[[int], None] | None = None,
    fresh: Callable[[str], None] | None = None,
) -> None:
    """Answer the runner until it closes our standard input. ``acquire`` waits without limit.

    ``threads``: whether many threads may call ``acquire`` for one lock.
    ``scopes``: times a number of scopes that don't wait for their release.
    ``connections``: sets the number of open connections, if each waiter needs its own.
    ``fresh``: makes a lock object for a name, and acquires and releases it by its usual scope.
    """
    held: dict[str, Held] = {}
    ops = "pair,handoff,loop,cycle" + ",crowd,trickle" * threads + ",keep" * (keep is not None)
    ops += ",scope" * (scopes is not None) + ",connections" * (connections is not None)
    ops += ",fresh" * (fresh is not None)

    def section(lock: str, hold_s: float) -> Section:
        requested = now_ns()
        lease = acquire(lock)
        acquired = now_ns()
        if hold_s:
            time.sleep(hold_s)
        released = now_ns()
        release(lease)
        return requested, acquired, released

    for line in sys.stdin:
        match line.split():
            case ["hello"]:
                most = f" leases={keep.most}" if keep and keep.most else ""
                say(f"ok name={name} ops={ops} poll_ms={poll_ms}{most}")
            case ["fresh", prefix, count] if fresh:
                say("ok", *time_fresh_pairs(fresh, prefix, int(count)))
            case ["pair", lock, count]:
                samples = []
                for _ in range(int(count)):
                    start = now_ns()
                    release(acquire(lock))
                    samples.append(now_ns() - start)
                say("ok", *samples)
            case ["scope", lock, count] if scopes:
                say("ok", *scopes(lock, int(count)))
            case ["loop", lock, until, hold_us]:
                sections = []
                while now_ns() < int(until):
                    sections.append(section(lock, int(hold_us) / 1e6))
                say_sections(sections)
            case ["crowd", lock, waiters] if threads:
                with ThreadPoolExecutor(int(waiters)) as pool:
                    waiting = [pool.submit(section, lock, 0) for _ in range(int(waiters))]
                    say("waiting")
                    say_sections([waiter.result() for waiter in waiting])
            case ["trickle", lock, waiters, gap_us] if threads:
                with ThreadPoolExecutor(int(waiters)) as pool:
                    waiting = []
                    for _ in range(int(waiters)):
                        time.sleep(int(gap_us) / 1e6)
                        waiting.append(pool.submit(section, lock, 0))
                    say("waiting")
                    say_sections([waiter.result() for waiter in waiting])
            case ["connections", _, count] if connections:
                connections(int(count))
                say("ok")
            case ["cycle", lock, count]:
                start = now_ns()
                for _ in range(int(count)):
                    release(acquire(lock))
                say("ok", now_ns() - start)
            case ["keep", lock, leases, ttl_ms, ms] if keep:
                ttl_s = int(ttl_ms) / 1000
                kept = [keep.take(f"{lock}:{number}", ttl_s) for number in range(int(leases))]
                say("keeping")
                start, busy = now_ns(), time.process_time_ns()
                time.sleep(int(ms) / 1000)
                wall, busy = now_ns() - start, time.process_time_ns() - busy
                living = [lease for lease in kept if keep.is_held(lease)]
                for lease in living:
                    release(lease)
                say("ok", wall, busy, len(kept) - len(living))
            case ["hold", lock]:
                held[lock] = acquire(lock)
                say("ok")
            case ["wait", lock]:
                say("waiting")
                held[lock] = acquire(lock)
                say("ok", now_ns())
            case ["free", lock]:
                lease = held.pop(lock)
                start = now_ns()
                release(lease)
                say("ok", start)
            case _:
                say("err not understood:", line.strip())
