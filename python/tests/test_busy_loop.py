"""A waiter whose grant expires while its event loop is blocked queues again."""

from collections.abc import Callable

import pytest
import redis

import fencelock
from conftest import HANG_LIMIT, Program, eventually, waiters

COMMON = """
import os, sys
import fencelock, fencelock.aio

name, url = sys.argv[1], os.environ["FENCELOCK_URL"]

def block():
    # Blocks the whole loop until the test writes a line.
    print("busy", flush=True)
    sys.stdin.readline()
"""
ANYIO = """
import anyio

async def wait():
    {acquire}

async def main():
    async with fencelock.aio.connect() as client, anyio.create_task_group() as group:
        group.start_soon(wait)
        while not (await client.inspect(name)).waiters:
            await anyio.sleep(0.005)
        block()

anyio.run(main, backend="{backend}")
"""
OWN = """async with fencelock.aio.connect() as client:
        async with client.lock(name, ttl=SHORT_TTL, renew=False) as lease:
            print(lease.fence)"""
DROP_IN = """import redis.asyncio
    async with redis.asyncio.from_url(url) as r:
        async with fencelock.redis.asyncio.Lock(r, name, timeout=SHORT_TTL) as lock:
            print(lock.fence)"""
GREEN = """
import gevent, redis

def wait():
    with {lock} as held:
        print(held.fence)

gevent.get_hub()
with fencelock.connect() as client, redis.from_url(url) as r:
    waiter = gevent.spawn(wait)
    while not client.inspect(name).waiters:
        gevent.sleep(0.005)
    block()
    waiter.get()
"""


def green(lock: str, name: str) -> object:
    return pytest.param(GREEN.format(lock=lock), id=name, marks=pytest.mark.unix("gevent"))


@pytest.mark.parametrize(
    "code",
    [
        pytest.param(ANYIO.format(acquire=OWN, backend="asyncio"), id="asyncio"),
        pytest.param(ANYIO.format(acquire=OWN, backend="trio"), id="trio"),
        pytest.param(ANYIO.format(acquire=DROP_IN, backend="asyncio"), id="asyncio drop-in"),
        green("client.lock(name, ttl=SHORT_TTL, renew=False)", "gevent"),
        green("fencelock.redis.Lock(r, name, timeout=SHORT_TTL)", "gevent drop-in"),
    ],
)
def test_the_waiter_queues_again(
    code: str,
    program: Callable[[str], Program],
    client: fencelock.Client,
    raw: redis.Redis,
    name: str,
) -> None:
    with client.lock(name):
        waiter = program(COMMON + code)
        waiter.expect("busy")
    with client.lock(name).acquire(HANG_LIMIT) as third:
        print(file=waiter.process.stdin, flush=True)
        eventually(lambda: waiters(raw, name) or waiter.process.poll() is not None)
        assert waiter.process.poll() is None, f"[broken promise] it got in: {waiter.end()}"
    status, output = waiter.end()
    assert status == 0, output
    assert int(output) > third.fence, "[broken promise] the fencing token fell"
