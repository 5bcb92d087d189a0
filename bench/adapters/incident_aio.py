"""fencelock's asyncio API in bench/incident.py, which describes the requests."""

import asyncio
import sys

import fencelock.aio
from py_serve import now_ns, say

PENDING, FAILED = 0, -1


async def main(ttl_s: float, url: str) -> None:
    client = await fencelock.aio.connect(url)
    held: dict[str, list[fencelock.aio.Lease]] = {}
    pairs: list[asyncio.Task[int]] = []

    def locks(prefix: str, count: str) -> list[fencelock.aio.Lock]:
        return [client.lock(f"{prefix}-{i}", ttl=ttl_s) for i in range(int(count))]

    async def pair(lock: fencelock.aio.Lock) -> int:
        try:
            lease = await lock.acquire()
            await lease.release()
        except fencelock.FencelockError as error:
            print(repr(error), file=sys.stderr)
            return FAILED
        return now_ns()

    while line := await asyncio.to_thread(sys.stdin.readline):
        ends = []
        match line.split():
            case ["hold", prefix, count]:
                acquires = (lock.acquire() for lock in locks(prefix, count))
                held[prefix] = await asyncio.gather(*acquires)
            case ["free", prefix]:
                await asyncio.gather(*(lease.release() for lease in held[prefix]))
            case ["start", prefix, count]:
                pairs += [asyncio.create_task(pair(lock)) for lock in locks(prefix, count)]
            case ["ends"]:
                ends = [task.result() if task.done() else PENDING for task in pairs]
        say("ok", *ends)


asyncio.run(main(int(sys.argv[1]) / 1000, sys.argv[2]))
