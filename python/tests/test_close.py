"""`close(grace=...)`: running work finishes, and nothing new begins."""

import asyncio
import signal
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, SHORT_TTL, Program, Run, Server, eventually, wait_for_renewal


def has_waiter(client: fencelock.Client, name: str) -> Callable[[], bool]:
    return lambda: client.inspect(name).waiters == 1


@pytest.mark.unix
def test_close_in_a_signal_handler_withdraws_the_interrupted_acquire(own_server: Server) -> None:
    closing = fencelock.connect(own_server.url)
    admin = redis.Redis.from_url(own_server.url)

    def uses_own_connection() -> bool:
        closing.lock("warm").acquire().release()
        return sum(seen["cmd"].startswith("eval") for seen in admin.client_list()) > 1

    def interrupt() -> None:
        eventually(lambda: admin.info("clients")["blocked_clients"] > 0, "the acquire")
        signal.raise_signal(signal.SIGUSR1)

    def stop(*_: object) -> None:
        admin.client_unpause()
        eventually(lambda: admin.exists("job"), "the grant")
        closing.close()

    eventually(uses_own_connection, "the thread's own connection")
    closing.lock("warm").acquire().release()
    admin.client_pause(600_000, all=False)
    before = signal.signal(signal.SIGUSR1, stop)
    with admin, ThreadPoolExecutor() as pool:
        pool.submit(interrupt)
        try:
            with pytest.raises(fencelock.FencelockError):
                closing.lock("job", ttl=600).acquire().check()
        finally:
            signal.signal(signal.SIGUSR1, before)
        eventually(lambda: not admin.exists("job"), "the withdrawal")


def test_grace_lets_running_work_finish(url: str, client: fencelock.Client, name: str) -> None:
    closing = fencelock.connect(url)
    lock = closing.lock(name, ttl=SHORT_TTL)
    lease = lock.acquire()
    with ThreadPoolExecutor() as pool:
        waiting = pool.submit(lock.acquire)
        eventually(has_waiter(client, name), "the wait")
        closed = pool.submit(closing.close, grace=600)
        with pytest.raises(fencelock.ClosedError):
            waiting.result(HANG_LIMIT)
        with pytest.raises(fencelock.ClosedError):
            lock.try_acquire()
        wait_for_renewal(lease)
        assert not closed.done()
        lease.release()
        closed.result(HANG_LIMIT)


def test_a_lease_that_outlasts_the_grace_is_released(url: str, name: str) -> None:
    closing = fencelock.connect(url)
    lease = closing.lock(name).acquire()
    closing.close(grace=0.05)
    assert lease.lost_reason() is fencelock.LossReason.CLOSED
    with pytest.raises(fencelock.InvalidArgumentError):
        closing.close(grace=-1)


def test_grace_lets_running_tasks_finish(run: Run, url: str, name: str) -> None:
    async def main() -> None:
        client = await fencelock.aio.connect(url)
        lease = await client.lock(name).acquire()
        cancelled = asyncio.create_task(client.close(grace=600))
        with pytest.raises(fencelock.ClosedError):
            while True:
                async with client.lock(f"{name}-free"):
                    pass
        cancelled.cancel()
        with pytest.raises(asyncio.CancelledError):
            await cancelled
        # The client keeps closing although the call was cancelled.
        closed = asyncio.create_task(client.close(grace=600))
        await asyncio.sleep(0.05)
        assert lease.is_held()
        assert not closed.done()
        await lease.release()
        await closed

    run(main())


INTERRUPTED = """
import signal, sys, threading, time
import fencelock

client = fencelock.connect()
lease = client.lock(sys.argv[1], ttl=600).acquire()

def interrupt_the_close():
    try:
        while True:
            client.lock(sys.argv[1]).try_acquire()
            time.sleep(0.01)
    except fencelock.ClosedError:
        signal.raise_signal(signal.SIGINT)

threading.Thread(target=interrupt_the_close).start()
try:
    client.close(grace=600)
except KeyboardInterrupt:
    print(lease.is_held(), flush=True)
"""


def test_ctrl_c_ends_the_wait_for_running_work(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    assert program(INTERRUPTED).end() == (0, "True\n")
    client.lock(name).acquire(timeout=HANG_LIMIT).release()


TERMINATED = """
import os, signal, threading, time

client = fencelock.connect()
terminated = threading.Event()

def stop(*_):
    client.close(grace=600)
    terminated.set()

signal.signal(signal.SIGTERM, stop)

def terminate():
    os.kill(os.getpid(), signal.SIGTERM)
    while not terminated.is_set():
        time.sleep(0.01)
"""
IN_THE_HOLDER = (
    """
import sys
import fencelock
"""
    + TERMINATED
    + """
for options in ({"ttl": 600}, {"max_hold": 500}):
    client = fencelock.connect()
    terminated.clear()
    with client.lock(sys.argv[1], **options) as lease:
        terminate()
        time.sleep(0.1)
        lease.check()
    try:
        client.lock(sys.argv[1]).acquire()
    except fencelock.ClosedError:
        print("told to stop", flush=True)
"""
)
BY_A_PLAIN_LEASE = (
    """
import sys
import fencelock
"""
    + TERMINATED
    + """
for handler in (stop, lambda signum, frame: stop()):
    signal.signal(signal.SIGTERM, handler)
    client = fencelock.connect()
    terminated.clear()
    lease = client.lock(sys.argv[1]).acquire()
    terminate()
    time.sleep(0.1)
    lease.release()
    print("told to stop", flush=True)
"""
)
GREEN = (
    """
from gevent import monkey
monkey.patch_all()
"""
    + IN_THE_HOLDER
)
IN_ANOTHER_THREAD = (
    """
import sys
import fencelock
"""
    + TERMINATED
    + """
def work():
    with client.lock(sys.argv[1]) as lease:
        held.set()
        terminated.wait()
        time.sleep(0.5)
        lease.check()
        print("told to stop", flush=True)

held = threading.Event()
threading.Thread(target=work, daemon=True).start()
held.wait()
with client.lock(sys.argv[1] + "-own"):
    terminate()
print("told to stop", flush=True)
"""
)
IN_A_LOOP = (
    """
import asyncio, sys
import fencelock, fencelock.aio
"""
    + TERMINATED
    + """
async def main():
    async def work():
        with client.lock(sys.argv[1]) as lease:
            held.set()
            await asyncio.sleep(0.5)
            lease.check()
            print("told to stop", flush=True)

    held = asyncio.Event()
    task = asyncio.create_task(work())
    await held.wait()
    terminate()
    await task
    other = await fencelock.aio.connect()
    async with other.lock(sys.argv[1]) as lease:
        await other.close(grace=600)
        lease.check()
        print("told to stop", flush=True)

asyncio.run(main())
"""
)


@pytest.mark.parametrize(
    "code",
    [
        IN_THE_HOLDER,
        BY_A_PLAIN_LEASE,
        pytest.param(GREEN, marks=pytest.mark.ci),
        IN_ANOTHER_THREAD,
        IN_A_LOOP,
    ],
    ids=["the holder", "a plain lease", "gevent", "another thread", "asyncio"],
)
@pytest.mark.unix("signals")
def test_signal_handler_lets_the_work_finish(
    program: Callable[[str], Program], client: fencelock.Client, name: str, code: str
) -> None:
    """`close` must not wait in a handler, as the interrupted work can't continue meanwhile."""
    assert program(code).end() == (0, "told to stop\n" * 2)
    client.lock(name).acquire(timeout=0).release()


FOR_THE_PROCESS = """
import signal, sys
import fencelock

def stop(*_):
    client.close(grace=600)
    sys.exit(3)

client = fencelock.connect()
signal.signal(signal.SIGTERM, stop)
lock = fencelock.DistributedLock(sys.argv[1], client=client, ttl=600)
lock.acquire()
signal.raise_signal(signal.SIGTERM)
"""


def test_exit_does_not_wait_for_the_main_thread(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    assert program(FOR_THE_PROCESS).end() == (3, "")
    client.lock(name).acquire(timeout=HANG_LIMIT).release()


SERVICE = """
import signal

import fencelock

client = fencelock.connect()
signal.signal(signal.SIGTERM, lambda *_: client.close(grace=600))
try:
    while True:
        with client.lock("nightly-report") as lease:
            signal.raise_signal(signal.SIGTERM)  # in the middle of the work
            lease.check()  # which goes on
except fencelock.ClosedError:
    print("told to stop")
"""


@pytest.mark.unix("signals")
def test_a_service_stops_between_two_leases(
    program: Callable[[str], Program], client: fencelock.Client
) -> None:
    assert program(SERVICE).end() == (0, "told to stop\n")
    with client.lock("nightly-report"):
        standby = program(SERVICE)
        eventually(has_waiter(client, "nightly-report"), "the standby")
        standby.process.terminate()
        assert standby.end() == (0, "told to stop\n")
