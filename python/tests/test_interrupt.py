"""Signals while the main thread waits."""

import os
import signal
import time
from collections.abc import Callable
from pathlib import Path

import pytest
import redis

import fencelock
from conftest import HANG_LIMIT, LONG, PRELUDE, Program, Server, eventually, waiters

pytestmark = pytest.mark.unix("signals")

WAIT = """
import sys
import fencelock

client = fencelock.connect()
print("waiting", flush=True)
try:
    {wait}
except KeyboardInterrupt:
    print("interrupted", flush=True)
    client.close()
    print("closed", flush=True)
"""


@pytest.mark.parametrize(
    "wait",
    [
        "client.lock(sys.argv[1]).acquire()",
        "client.lock(sys.argv[1]).acquire(timeout=1000)",
        "with client.lock(sys.argv[1]): pass",
        "fencelock.DistributedLock(sys.argv[1], blocking_timeout=None).acquire()",
    ],
)
def test_ctrl_c_ends_a_wait_and_leaves_the_queue(
    client: fencelock.Client,
    name: str,
    raw: redis.Redis,
    program: Callable[[str], Program],
    wait: str,
) -> None:
    with client.lock(name):
        waiting = program(WAIT.format(wait=wait))
        waiting.expect("waiting")
        eventually(lambda: waiters(raw, name) == 1, "the wait")
        waiting.process.send_signal(signal.SIGINT)
        waiting.expect("interrupted")
        eventually(lambda: waiters(raw, name) == 0, "leaving the queue")
        waiting.expect("closed")
        assert waiting.end() == (0, "")


HANDLER = """
import signal, sys
import fencelock

client = fencelock.connect()
signal.signal(signal.SIGUSR1, lambda *_: print("handled", flush=True))
print("waiting", flush=True)
client.lock(sys.argv[1]).acquire().release()
print("acquired", flush=True)
"""


def test_wait_continues_after_a_handler_that_returns(
    client: fencelock.Client, name: str, raw: redis.Redis, program: Callable[[str], Program]
) -> None:
    with client.lock(name):
        waiting = program(HANDLER)
        waiting.expect("waiting")
        eventually(lambda: waiters(raw, name) == 1, "the wait")
        waiting.process.send_signal(signal.SIGUSR1)
        waiting.expect("handled")
        assert waiters(raw, name) == 1
    waiting.expect("acquired")
    assert waiting.end() == (0, "")


SILENT = """
import sys
import fencelock

client = fencelock.connect(response_timeout=600, connect_timeout=600)
lock = client.lock(sys.argv[1], ttl=1000)
lock.acquire().release()
held = client.lock(sys.argv[1] + "-held", ttl=1000)
lease = held.acquire()
print("ready", flush=True)
sys.stdin.readline()
try:
    print("waiting", flush=True)
    {call}
except KeyboardInterrupt:
    print("interrupted", flush=True)
# The interrupted operation completes or is undone in the background.
lock.acquire(timeout=HANG_LIMIT).release()
if lease.is_held():
    lease.renew()
    lease.release()
held.acquire(timeout=HANG_LIMIT).release()
"""


@pytest.mark.parametrize(
    "call",
    [
        "lock.acquire()",
        "lock.try_acquire()",
        "lease.release()",
        "lease.renew()",
        "client.inspect(lock.name)",
        "with lease: pass",
    ],
)
def test_ctrl_c_ends_a_call_that_the_server_does_not_answer(
    own_server: Server, name: str, tmp_path: Path, call: str
) -> None:
    path = tmp_path / "silent.py"
    path.write_text(PRELUDE + SILENT.format(call=call))
    attempting = Program(path, own_server.url, name)
    attempting.expect("ready")
    own_server.process.send_signal(signal.SIGSTOP)
    assert attempting.process.stdin is not None
    attempting.process.stdin.write("\n")
    attempting.process.stdin.flush()
    attempting.expect("waiting")
    time.sleep(0.1)  # No event shows that the call has begun. An earlier signal passes, too.
    attempting.process.send_signal(signal.SIGINT)
    attempting.expect("interrupted")
    own_server.process.send_signal(signal.SIGCONT)
    assert attempting.end() == (0, "")


FORKED = """
import os, sys, threading
import fencelock

lock = fencelock.connect().lock(sys.argv[1])
lock.try_acquire()

def fork():
    # This is not the main thread, but it becomes the child's.
    lock.try_acquire()
    if os.fork() == 0:
        print(os.getpid(), flush=True)
        try:
            lock.acquire()
        except KeyboardInterrupt:
            print("interrupted", flush=True)
        os._exit(0)
    os.wait()

thread = threading.Thread(target=fork)
thread.start()
thread.join()
"""


def test_ctrl_c_ends_a_wait_in_a_child_that_a_thread_forked(
    client: fencelock.Client, name: str, raw: redis.Redis, program: Callable[[str], Program]
) -> None:
    with client.lock(name):
        forking = program(FORKED)
        child = int(forking.line())
        eventually(lambda: waiters(raw, name) == 1, "the wait")
        os.kill(child, signal.SIGINT)
        forking.expect("interrupted")
        assert forking.end() == (0, "")


CONNECTING = """
import socket, sys
import fencelock

silent = socket.create_server(("127.0.0.1", 0))
port = silent.getsockname()[1]
try:
    print("connecting", flush=True)
    fencelock.connect(f"redis://127.0.0.1:{port}", connect_timeout=600)
except KeyboardInterrupt:
    print("interrupted", flush=True)
silent.close()
"""


def test_ctrl_c_ends_connecting(program: Callable[[str], Program]) -> None:
    connecting = program(CONNECTING)
    connecting.expect("connecting")
    time.sleep(0.1)  # No event shows that the call has begun. An earlier signal passes, too.
    connecting.process.send_signal(signal.SIGINT)
    connecting.expect("interrupted")
    assert connecting.end() == (0, "")


ANY_MOMENT = """
import os, random, signal, sys
import fencelock

random.seed(int(os.environ["FENCELOCK_SEED"]))

class Interrupt(BaseException):
    pass

def interrupt(*_):
    if armed:
        raise Interrupt

signal.signal(signal.SIGALRM, interrupt)
lock = fencelock.connect().lock(sys.argv[1], ttl=600)
for iteration in range({iterations}):
    lease, armed = None, True
    try:
        signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 5e-4))
        while True:
            lease = lock.acquire()
            lease.release()
    except Interrupt:
        armed = False
    if lease is not None and lease.is_held():
        lease.release()
    # A lease that the interrupt kept from the caller is released in the background.
    lock.acquire(timeout=HANG_LIMIT).release()
    print(iteration, flush=True)
"""


@pytest.mark.each_store
@pytest.mark.ci
@pytest.mark.usefixtures("seed")
def test_signal_at_any_moment_leaves_no_lock(program: Callable[[str], Program]) -> None:
    iterations = 300
    looping = program(ANY_MOMENT.format(iterations=iterations))
    looping.expect_iterations(iterations)
    assert looping.end() == (0, "")


RECIPES = """
import os, random, signal, sys, time
import fencelock

random.seed(int(os.environ["FENCELOCK_SEED"]))

class Interrupt(BaseException):
    pass

def interrupt(*_):
    raise Interrupt

signal.signal(signal.SIGALRM, interrupt)
client = fencelock.connect()
name, kind = sys.argv[1], "{kind}"
for iteration in range({iterations}):
    names = [f"{{name}}-{{iteration}}-{{number}}" for number in range(3)]
    locks = [client.lock(each, ttl=600) for each in names]
    try:
        signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 1e-3))
        if kind == "lock_all":
            with client.lock_all(locks):
                pass
        else:
            client.once(name, str(iteration), lambda: None, ttl=600)
        signal.setitimer(signal.ITIMER_REAL, 0)
    except Interrupt:
        pass
    # Interrupted acquires are undone in the background.
    for lock in [*locks, client.lock(f"{{name}}@{{iteration}}")]:
        lock.acquire(timeout=HANG_LIMIT).release()
    print(iteration, flush=True)
"""


@pytest.mark.ci
@pytest.mark.parametrize("kind", ["lock_all", "once"])
@pytest.mark.usefixtures("seed")
def test_signal_at_any_moment_of_a_recipe_leaves_no_lock(
    program: Callable[[str], Program], kind: str
) -> None:
    iterations = 1000 if LONG else 200
    looping = program(RECIPES.format(kind=kind, iterations=iterations))
    looping.expect_iterations(iterations)
    assert looping.end() == (0, "")


SCOPES = """
import os, random, signal, sys
import fencelock

random.seed(int(os.environ["FENCELOCK_SEED"]))

class Interrupt(BaseException):
    pass

def interrupt(*_):
    raise Interrupt

signal.signal(signal.SIGALRM, interrupt)
client = fencelock.connect()
for iteration in range({iterations}):
    lock = client.lock(f"{{sys.argv[1]}}-{{iteration}}", ttl=600)
    other = client.lock(f"{{sys.argv[1]}}-{{iteration}}-2", ttl=600)
    distributed = fencelock.DistributedLock(lock.name, ttl=600)
    try:
        signal.setitimer(signal.ITIMER_REAL, random.uniform(1e-5, 1e-3))
        while True:
            with {scope}:
                pass
    except Interrupt:
        pass
    for left in (lock, other):
        left.acquire(timeout=HANG_LIMIT).release()
    print(iteration, flush=True)
"""


@pytest.mark.ci
@pytest.mark.parametrize(
    "scope",
    ["lock", "lock.acquire()", "client.lock_all([lock, other]).acquire()", "distributed"],
)
@pytest.mark.usefixtures("seed")
def test_signal_at_any_moment_of_a_scope_leaves_no_lock(
    program: Callable[[str], Program], scope: str
) -> None:
    """This includes the moment between `acquire` and `__enter__` in `with lock.acquire()`."""
    iterations = 400 if LONG else 150
    looping = program(SCOPES.format(scope=scope, iterations=iterations))
    looping.expect_iterations(iterations)
    assert looping.end() == (0, "")


AFTER_ENTER = """
import _thread, signal, sys, time
import fencelock

# Make the signal pending at the last step of `__enter__`. After a plain call, Python would handle
# it at once, so `map` makes the call.
fencelock.lease.begin_scope = lambda *_: [*map(_thread.interrupt_main, [signal.SIGINT])]
lease = fencelock.connect().lock(sys.argv[1], ttl=600).acquire()
try:
    with lease:
        time.sleep(0)
except KeyboardInterrupt:
    fencelock.connect().lock(sys.argv[1]).acquire(timeout=HANG_LIMIT).release()
    print("done")
"""


def test_signal_between_enter_and_its_block_leaves_no_lock(
    program: Callable[[str], Program],
) -> None:
    assert program(AFTER_ENTER).end() == (0, "done\n")


def test_only_a_with_statement_releases_by_its_exit(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    with lock as lease:
        assert hasattr(lease, "__exit__")
        with pytest.raises(fencelock.WouldDeadlockError), lock:
            pass
        assert lease.is_held()


def test_a_closed_client_logs_no_failed_renewal(
    own_server: Server, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    def interrupt(*_: object) -> None:
        raise InterruptedError

    before = signal.signal(signal.SIGALRM, interrupt)
    # Once the second client has closed, the log has all records of the first.
    for number in range(2):
        client = fencelock.connect(own_server.url, response_timeout=HANG_LIMIT)
        lease = client.lock(f"{name}-{number}", ttl=1000).acquire()
        own_server.process.send_signal(signal.SIGSTOP)
        # The renewal continues without its caller.
        with pytest.raises(InterruptedError):
            signal.setitimer(signal.ITIMER_REAL, 0.05)
            lease.renew()
        client.close()
        own_server.process.send_signal(signal.SIGCONT)
    signal.signal(signal.SIGALRM, before)
    eventually(lambda: "could not be released at close" in caplog.text, "the log is written")
    assert not [line for line in caplog.messages if "not renewed" in line and name in line]
