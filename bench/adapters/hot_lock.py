"""A lock that lingers, beside those of the standard library.

hot_lock.py fencelock|fencelock-with|threading|fencelock-aio|fencelock-aio-with|asyncio URL. Without
`-with` it calls acquire and release. The commands are in bench/lingering.py.
"""

import asyncio
import sys
import threading
import time
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

import fencelock
import fencelock.aio

LINGER = 0.02


def middle(times: list[int]) -> int:
    return sorted(times)[len(times) // 2]


def by_calls(lock: fencelock.Lock) -> None:
    lock.acquire().release()


def by_with(lock: AbstractContextManager[Any]) -> None:
    with lock:
        pass


async def aio_by_calls(lock: fencelock.aio.Lock) -> None:
    lease = await lock.acquire()
    await lease.release()


async def aio_by_with(lock: AbstractAsyncContextManager[Any]) -> None:
    async with lock:
        pass


def pairs(pair: Callable[[Any], object], lock: object, count: int) -> str:
    times = []
    for _ in range(count):
        begun = time.perf_counter_ns()
        pair(lock)
        times.append(time.perf_counter_ns() - begun)
    return str(middle(times))


async def aio_pairs(pair: Callable[[Any], Awaitable[object]], lock: object, count: int) -> str:
    times = []
    for _ in range(count):
        begun = time.perf_counter_ns()
        await pair(lock)
        times.append(time.perf_counter_ns() - begun)
    return str(middle(times))


def sections(lock: Callable[[], AbstractContextManager[Any]], threads: int, until: int) -> str:
    counts, longest = [0] * threads, [0] * threads

    def caller(number: int) -> None:
        mine = lock()
        while (begun := time.monotonic_ns()) < until:
            with mine:
                entered = time.monotonic_ns()
                while time.monotonic_ns() < entered + 10_000:
                    pass
            longest[number] = max(longest[number], entered - begun)
            counts[number] += 1

    running = [threading.Thread(target=caller, args=(number,)) for number in range(threads)]
    for thread in running:
        thread.start()
    for thread in running:
        thread.join()
    return f"{sum(counts)} {max(longest)}"


def main() -> None:
    who, url = sys.argv[1:]
    plain = threading.Lock()
    client = fencelock.connect(url)
    pair: Callable[[Any], object] = by_calls if who == "fencelock" else by_with

    def lock() -> AbstractContextManager[Any]:
        return plain if who == "threading" else client.lock("hot", linger=LINGER)

    for line in sys.stdin:
        command, *rest = line.split()
        numbers = [int(number) for number in rest]
        answer = pairs(pair, lock(), *numbers) if command == "pairs" else sections(lock, *numbers)
        print(answer, flush=True)


async def aio_main() -> None:
    who, url = sys.argv[1:]
    client = await fencelock.aio.connect(url)
    pair: Callable[[Any], Awaitable[object]]
    pair = aio_by_calls if who == "fencelock-aio" else aio_by_with
    for line in sys.stdin:
        lock = asyncio.Lock() if who == "asyncio" else client.lock("hot", linger=LINGER)
        print(await aio_pairs(pair, lock, int(line.split()[1])), flush=True)
    await client.close()


if __name__ == "__main__":
    if sys.argv[1] in ("asyncio", "fencelock-aio", "fencelock-aio-with"):
        asyncio.run(aio_main())
    else:
        main()
