"""Behaviour that is specific to Windows."""

import asyncio
from collections.abc import Callable

import pytest
import redis

import fencelock
import fencelock.aio
from conftest import Program, eventually, waiters

pytestmark = pytest.mark.windows

WAIT = """
import signal, sys, threading
import fencelock

def press():
    sys.stdin.readline()
    # Windows handles Ctrl-C like this, on a thread of its own.
    signal.raise_signal(signal.SIGINT)

client = fencelock.connect()
threading.Thread(target=press).start()
try:
    client.lock(sys.argv[1]).acquire()
except KeyboardInterrupt:
    print("interrupted", flush=True)
    sys.stdin.readline()
"""


def test_ctrl_c_ends_a_wait_and_leaves_the_queue(
    client: fencelock.Client, name: str, raw: redis.Redis, program: Callable[[str], Program]
) -> None:
    with client.lock(name):
        waiting = program(WAIT)
        eventually(lambda: waiters(raw, name) == 1, "the wait")
        print(file=waiting.process.stdin, flush=True)
        waiting.expect("interrupted")
        eventually(lambda: waiters(raw, name) == 0, "leaving the queue")
        assert waiting.end() == (0, "")


def test_the_default_loop_gets_no_task_of_ours(url: str, name: str) -> None:
    async def main() -> None:
        assert "Proactor" in type(asyncio.get_running_loop()).__name__
        async with await fencelock.aio.connect(url) as client, client.lock(name):
            assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(main())


@pytest.mark.parametrize(
    "socket", ["redis+unix:///run/redis.sock", "postgres://app@/shop?host=/run/postgresql"]
)
def test_a_unix_socket_is_refused(socket: str) -> None:
    with pytest.raises(fencelock.UnsupportedError, match=r"Unix socket.*Windows.*by TCP"):
        fencelock.connect(socket)
