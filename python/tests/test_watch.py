"""`Election.watch` and `outlast_outage`."""

import signal
from collections.abc import Callable
from typing import Any

import anyio
import pytest

import fencelock
import fencelock.aio
from conftest import Program
from test_greenlets import COMMON, EVENTLET, GEVENT


def test_a_watch_reports_each_leader(client: fencelock.Client, name: str) -> None:
    election = client.election(name, label="host-7", ttl=600)
    watch = iter(election.watch())
    assert next(watch) is None
    for _ in range(2):
        with election.campaign() as lease:
            leader = next(watch)
            assert leader is not None
            assert (leader.label, leader.fence) == ("host-7", lease.fence)
    assert next(watch) is None
    client.close()
    with pytest.raises(fencelock.ClosedError):
        next(watch)


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
def test_a_cancelled_watch_goes_on(url: str, name: str, backend: str) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as client, anyio.create_task_group() as tasks:
            election = client.election(name, label="host-7", ttl=600)
            watch = aiter(election.watch())
            assert await anext(watch) is None
            with anyio.move_on_after(0.01):
                await anext(watch)
                pytest.fail("nothing has changed")
            async with election.campaign():
                leader = await anext(watch)
                assert leader is not None
                assert leader.label == "host-7"
            assert await anext(watch) is None
            tasks.start_soon(client.close)
            with pytest.raises(fencelock.ClosedError):
                await anext(watch)

    anyio.run(main, backend=backend)


INTERRUPTED = """
import sys
import fencelock

try:
    for leader in fencelock.connect().election(sys.argv[1]).watch():
        print(leader, flush=True)
except KeyboardInterrupt:
    print("interrupted")
"""


@pytest.mark.unix("SIGINT")
def test_ctrl_c_ends_a_watch(program: Callable[[str], Program]) -> None:
    follower = program(INTERRUPTED)
    follower.expect("None")
    follower.process.send_signal(signal.SIGINT)
    assert follower.end() == (0, "interrupted\n")


DAEMON = """
import asyncio, atexit, sys, threading
import fencelock, fencelock.aio

watches = threading.Event()

def follow():
    for _ in fencelock.connect().election(sys.argv[1]).watch():
        watches.set()

async def follow_async():
    client = await fencelock.aio.connect()
    async for _ in client.election(sys.argv[1]).watch():
        watches.set()

thread = threading.Thread(target=lambda: {call}, daemon=True)
thread.start()
watches.wait()

class AfterTheExit:
    # atexit drops this handler after fencelock's own, whose end closes the clients.
    def __call__(self):
        pass

    def __del__(self):
        thread.join(0.5)
        print(fencelock._process._clients.has_shut_down, thread.is_alive())

atexit.register(AfterTheExit())
"""


@pytest.mark.parametrize("call", ["follow()", "asyncio.run(follow_async())"])
def test_the_exit_raises_nothing_in_a_daemons_watch(
    program: Callable[[str], Program], call: str
) -> None:
    assert program(DAEMON.format(call=call)).end() == (0, "True True\n")


GREEN = """
client = fencelock.connect()
election = client.election(name, ttl=600)
watch = election.watch()
assert next(watch) is None
with Timeout(0.01, False):
    print("nothing has changed, but got", next(watch))
texts = []
together(lambda: print(next(watch).ttl), lambda: texts.append(election.campaign().detach()))
client.adopt(texts[0]).release()
"""


@pytest.mark.file
@pytest.mark.unix("gevent and eventlet")
@pytest.mark.parametrize("library", [GEVENT, EVENTLET], ids=["gevent", "eventlet"])
def test_a_watch_blocks_only_its_greenlet(program: Callable[[str], Program], library: str) -> None:
    assert program(library + COMMON + GREEN).end() == (0, "600.0\n")


@pytest.mark.parametrize("api", [fencelock, fencelock.aio], ids=["sync", "aio"])
def test_outlast_outage_is_an_option_of_locks_and_elections(api: Any) -> None:
    client = api.connect("memory:", lazy=True)
    assert not client.lock("a").outlast_outage
    assert client.lock("a", outlast_outage=True).outlast_outage
    assert client.election("a", outlast_outage=True)._lock.outlast_outage
    with pytest.raises(fencelock.InvalidArgumentError, match="outlast_outage is 1"):
        client.lock("a", outlast_outage=1)
