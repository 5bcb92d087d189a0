"""An acquire never returns a lease that expired while its caller could not run."""

from collections.abc import Callable

import pytest
import redis

import fencelock
from conftest import Program, eventually, waiters
from fencelock._process._no_gil import NO_GIL

pytestmark = pytest.mark.unix("gevent, and a read of the C library")

COMMON = """
import ctypes, sys
import fencelock

def stand_still():
    # A function of a PyDLL keeps the GIL, so no thread and no loop of the program runs.
    # From "still" on, the GIL must not be given up, as `print` or a thread switch would do.
    libc = ctypes.PyDLL(None)
    sys.setswitchinterval(1000)
    sys.stdin.readline()
    libc.write(1, b"still\\n", 6)
    libc.read(0, ctypes.create_string_buffer(1), 1)

def lock(client):
    return client.lock(sys.argv[1], ttl=SHORT_TTL, renew=False)
"""
THREAD = """
import threading
threading.Thread(target=stand_still).start()
with lock(fencelock.connect()).acquire() as lease:
    print(lease.fence, flush=True)
"""
TASK = """
import asyncio
import fencelock.aio

async def main():
    asyncio.get_running_loop().add_reader(0, lambda: (loop.remove_reader(0), stand_still()))
    async with lock(await fencelock.aio.connect()).acquire() as lease:
        print(lease.fence, flush=True)

loop = asyncio.new_event_loop()
loop.run_until_complete(main())
"""
GREENLET = """
from gevent import monkey
monkey.patch_all()
import gevent.socket
gevent.spawn(lambda: (gevent.socket.wait_read(0), stand_still()))
with lock(fencelock.connect()).acquire() as lease:
    print(lease.fence, flush=True)
"""


def send_line(program: Program) -> None:
    print(file=program.process.stdin, flush=True)


@pytest.mark.parametrize(
    "caller",
    [THREAD, TASK, pytest.param(GREENLET, marks=pytest.mark.ci)],
    ids=["thread", "task", "greenlet"],
)
def test_a_stalled_caller_queues_again(
    caller: str,
    client: fencelock.Client,
    raw: redis.Redis,
    name: str,
    program: Callable[[str], Program],
) -> None:
    if NO_GIL and caller != TASK:
        pytest.skip("a thread is stalled by holding the GIL, and gevent has no free-threaded build")
    with client.lock(name).acquire():
        waiter = program(COMMON + caller)
        eventually(lambda: waiters(raw, name) == 1, "the program waits")
        send_line(waiter)
        waiter.expect("still")
    with client.lock(name).acquire() as second:
        send_line(waiter)
        eventually(lambda: waiters(raw, name) == 1, "[broken promise] the program waits again")
    assert int(waiter.line()) > second.fence
