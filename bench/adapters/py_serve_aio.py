"""The adapter's side of the line protocol (bench/README.md), for asyncio."""

import asyncio
import sys
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from py_serve import Section, now_ns, say, say_sections

Fresh = Callable[[str], Awaitable[None]]
"""Makes a lock object for a name, and acquires and releases it by its usual scope."""
AT_ONCE = 1000


@dataclass(frozen=True)
class Keep[Held]:
    """Functions that acquire a renewed lease with a TTL in s, and check that it is still held."""

    take: Callable[[str, float], Awaitable[Held]]
    is_held: Callable[[Held], bool]


async def time_fresh_pairs(fresh: Fresh, prefix: str, count: int) -> list[int]:
    samples = []
    for number in range(count):
        name = f"{prefix}-{number}"
        start = now_ns()
        await fresh(name)
        samples.append(now_ns() - start)
    return samples


async def serve_fresh(name: str, fresh: Fresh) -> None:
    """Answer the runner for a contender that only takes part in M1."""
    for line in sys.stdin:
        match line.split():
            case ["hello"]:
                say(f"ok name={name} ops=fresh poll_ms=0")
            case ["fresh", prefix, count]:
                say("ok", *await time_fresh_pairs(fresh, prefix, int(count)))
            case _:
                say("err not understood:", line.strip())


async def serve[Held](
    name: str,
    fresh: Fresh,
    acquire: Callable[[str], Awaitable[Held]],
    release: Callable[[Held], Awaitable[None]],
    poll_ms: int = 0,
    keep: Keep[Held] | None = None,
    scopes: Callable[[str, int], Awaitable[list[int]]] | None = None,
) -> None:
    """Answer the runner until it closes our standard input. ``acquire`` waits without limit."""
    held: dict[str, Held] = {}
    ops = "fresh,pair,handoff,loop,flight,cycle,crowd" + ",keep" * (keep is not None)
    ops += ",scope" * (scopes is not None)

    async def fresh_pairs(prefix: str, count: int) -> None:
        for number in range(count):
            await fresh(f"{prefix}-{number}")

    async def section(lock: str, hold_s: float) -> Section:
        requested = now_ns()
        lease = await acquire(lock)
        acquired = now_ns()
        if hold_s:
            # Block the thread, because asyncio's timers count in whole milliseconds.
            time.sleep(hold_s)
        released = now_ns()
        await release(lease)
        return requested, acquired, released

    async def take_all(lock: str, leases: int, ttl_s: float, keep: Keep[Held]) -> list[Held]:
        kept: list[Held] = []
        for first in range(0, leases, AT_ONCE):
            numbers = range(first, min(first + AT_ONCE, leases))
            kept += await asyncio.gather(*(keep.take(f"{lock}:{n}", ttl_s) for n in numbers))
        return kept

    # Reading blocks the loop, which has nothing else to do meanwhile.
    for line in sys.stdin:
        match line.split():
            case ["hello"]:
                say(f"ok name={name} ops={ops} poll_ms={poll_ms}")
            case ["fresh", prefix, count]:
                say("ok", *await time_fresh_pairs(fresh, prefix, int(count)))
            case ["pair", lock, count]:
                samples = []
                for _ in range(int(count)):
                    start = now_ns()
                    await release(await acquire(lock))
                    samples.append(now_ns() - start)
                say("ok", *samples)
            case ["scope", lock, count] if scopes:
                say("ok", *await scopes(lock, int(count)))
            case ["loop", lock, until, hold_us]:
                done = []
                while now_ns() < int(until):
                    done.append(await section(lock, int(hold_us) / 1e6))
                say_sections(done)
            case ["crowd", lock, waiters]:
                async with asyncio.TaskGroup() as group:
                    waiting = [group.create_task(section(lock, 0)) for _ in range(int(waiters))]
                    await asyncio.sleep(0)
                    say("waiting")
                say_sections([waiter.result() for waiter in waiting])
            case ["flight", prefix, tasks, count]:
                start = now_ns()
                async with asyncio.TaskGroup() as group:
                    for number in range(int(tasks)):
                        group.create_task(fresh_pairs(f"{prefix}-{number}", int(count)))
                say("ok", now_ns() - start)
            case ["cycle", lock, count]:
                start = now_ns()
                for _ in range(int(count)):
                    await release(await acquire(lock))
                say("ok", now_ns() - start)
            case ["keep", lock, leases, ttl_ms, ms] if keep:
                kept = await take_all(lock, int(leases), int(ttl_ms) / 1000, keep)
                say("keeping")
                start, busy = now_ns(), time.process_time_ns()
                await asyncio.sleep(int(ms) / 1000)
                wall, busy = now_ns() - start, time.process_time_ns() - busy
                living = [lease for lease in kept if keep.is_held(lease)]
                for first in range(0, len(living), AT_ONCE):
                    await asyncio.gather(*map(release, living[first : first + AT_ONCE]))
                say("ok", wall, busy, len(kept) - len(living))
            case ["hold", lock]:
                held[lock] = await acquire(lock)
                say("ok")
            case ["wait", lock]:
                say("waiting")
                held[lock] = await acquire(lock)
                say("ok", now_ns())
            case ["free", lock]:
                lease = held.pop(lock)
                start = now_ns()
                await release(lease)
                say("ok", start)
            case _:
                say("err not understood:", line.strip())
