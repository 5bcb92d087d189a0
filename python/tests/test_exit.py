"""The interpreter's exit: nothing hangs, nothing aborts, and no lock is freed too early."""

import platform
from collections.abc import Callable
from pathlib import Path

import pytest
import redis

from conftest import HANG_LIMIT, LONG, Program, Server, eventually, waiters

needs_glibc = pytest.mark.skipif(
    platform.libc_ver()[0] != "glibc", reason="elsewhere, the exit leaves a held lease to expire"
)

BUSY = """
import sys, threading
import fencelock

# The exit gives the event thread 1 s. Without that limit, a needless wait shows as a hang.
fencelock._process._greenlets.join = lambda thread, _: thread.join()

client = fencelock.connect()
name = sys.argv[1]
lease = client.lock(name, ttl=600).acquire()
own = fencelock.DistributedLock(name + "-own", ttl=600)
own.acquire()
orphan = fencelock.connect().lock(name + "-orphan", ttl=600).acquire()

lease.on_lost(lambda _: print("lost", flush=True))

def wait():
    try:
        client.lock(name).acquire()
    except fencelock.ClosedError:
        pass

def pairs():
    lock = client.lock(name + "-pairs", ttl=600)
    try:
        while True:
            lock.acquire().release()
    except fencelock.FencelockError:
        pass

for work in (wait, wait, pairs, pairs, threading.Event().wait):
    threading.Thread(target=work, daemon=True).start()
print("ready", flush=True)
sys.stdin.readline()
{leave}
"""


@pytest.mark.parametrize("leave", ["", "sys.exit(0)", "del client, lease"])
def test_exit_with_leases_waiters_and_renewal(
    program: Callable[[str], Program],
    name: str,
    raw: redis.Redis,
    leave: str,
) -> None:
    keys = [name, *(f"{name}-{what}" for what in ("own", "orphan", "pairs"))]
    for _ in range(20 if LONG else 2):
        busy = program(BUSY.format(leave=leave))
        busy.expect("ready")
        eventually(lambda: waiters(raw, name) == 2, "the waiters")
        output = busy.process.communicate("\n", timeout=HANG_LIMIT)[0]
        assert busy.process.returncode == 0, output
        assert leave == "del client, lease" or output == ""
        eventually(lambda: waiters(raw, name) == 0, "the empty queue")
        assert raw.exists(*keys[:3]) == 3, "a daemon thread could still work under these"
        raw.delete(*keys)


SILENT = """
import os, signal, sys, threading
import fencelock

client = fencelock.connect(response_timeout=600, connect_timeout=600)
held = client.lock(sys.argv[1] + "-held", ttl=1000).acquire()
lock = client.lock(sys.argv[1], ttl=1000)
lease = lock.acquire()
server = int(sys.argv[2])
os.kill(server, signal.SIGSTOP)

def stuck(call):
    entered.release()
    call()

entered = threading.Semaphore(0)
calls = [lease.release, lock.acquire, held.renew, lambda: client.inspect("a")]
for call in calls:
    threading.Thread(target=stuck, args=(call,), daemon=True).start()
for call in calls:
    entered.acquire()
print("ready", flush=True)
"""


@pytest.mark.unix("signals")
def test_exit_while_calls_are_stuck(tmp_path: Path, name: str) -> None:
    path = tmp_path / "stuck.py"
    path.write_text(SILENT)
    for _ in range(3 if LONG else 1):
        server = Server()
        try:
            stuck = Program(path, server.url, name, str(server.process.pid))
            stuck.expect("ready")
            code, output = stuck.end()
            assert code == 0, output
            assert "Traceback" not in output
        finally:
            server.stop()


LATE = """
import os, signal, sys, threading, time
import fencelock

class AtTheVeryEnd:
    def __init__(self):
        self.kill, self.go_on = os.kill, (int(sys.argv[2]), signal.SIGCONT)
        self.sleep = time.sleep

    def __del__(self):
        # The answers come while the interpreter is torn down.
        self.kill(*self.go_on)
        self.sleep(0.5)
        print("the end", flush=True)

client = fencelock.connect(response_timeout=600, connect_timeout=600)
lock = client.lock(sys.argv[1], ttl=1000)
leases = [client.lock(f"{sys.argv[1]}-{number}", ttl=1000).acquire() for number in range(4)]
os.kill(int(sys.argv[2]), signal.SIGSTOP)

# The exit ends a release on the shared connection. One on a thread's own keeps waiting.
for lease in leases:
    threading.Thread(target=lease.release, daemon=True).start()
# A lease ends as its release begins. An earlier exit would close the client under the threads.
while any(lease.is_held() for lease in leases):
    time.sleep(0.001)
sys.modules["keep"] = AtTheVeryEnd()
print("ready", flush=True)
"""


@pytest.mark.unix("signals")
def test_answer_that_comes_during_the_exit_aborts_nothing(tmp_path: Path, name: str) -> None:
    path = tmp_path / "late.py"
    path.write_text(LATE)
    server = Server()
    try:
        late = Program(path, server.url, name, str(server.process.pid))
        late.expect("ready")
        status, output = late.end()
        *warnings, last = output.splitlines()
        assert (status, last) == (0, "the end")
        unreleased = "a lease could not be released at close, and ends at its TTL"
        assert sorted(warnings) == [f"{unreleased} (lock='{name}-{number}')" for number in range(4)]
    finally:
        server.stop()


AFTER = """
import atexit, sys

def closed(call):
    try:
        call()
    except fencelock.FencelockError as error:
        print(error.kind, flush=True)

class AtTheVeryEnd:
    def __init__(self):
        self.calls = [lease.release, client.close, lock.acquire]
        self.closed = closed

    def __del__(self):
        print(lease.is_held(), flush=True)
        for call in self.calls:
            self.closed(call)
        print(lease.is_held(), flush=True)

@atexit.register
def late():
    lock.acquire().release()
    fencelock.connect().close()
    sys.modules["keep"] = AtTheVeryEnd()
    print(lease.is_held(), flush=True)

import fencelock

@atexit.register
def early():
    lock.acquire().release()
    print("still works", flush=True)

client = fencelock.connect()
lock = client.lock(sys.argv[1])
lease = client.lock(sys.argv[1] + "-held").acquire()
"""


def test_calls_are_refused_only_after_all_exit_handlers(program: Callable[[str], Program]) -> None:
    code, output = program(AFTER).end()
    assert code == 0
    assert output.split("\n") == [
        "still works",
        "True",
        "True",
        *["closed", "False"],
        "",
    ]


SLOW_RELEASE = """
import os, socket, sys
from urllib.parse import urlsplit
import fencelock

class AtTheVeryEnd:
    def __init__(self):
        url = urlsplit(os.environ["FENCELOCK_URL"])
        self.server = socket.create_connection((url.hostname, url.port))
        self.lease = fencelock.connect().lock(sys.argv[1], ttl=600).acquire()

    def __del__(self):
        # A call that lasts for 50 ms looks for signals.
        self.server.sendall(b"CLIENT PAUSE 300\\r\\n")
        self.server.recv(5)
        self.server.close()
        self.lease.release()
        print("released", flush=True)

sys.modules["keep"] = AtTheVeryEnd()
"""


@pytest.mark.server
def test_a_destructor_can_wait_for_its_release(program: Callable[[str], Program]) -> None:
    assert program(SLOW_RELEASE).end() == (0, "released\n")


DROP_INS = """
import atexit, os, sys, redis

@atexit.register
def late():
    from fencelock.filelock import FileLock
    os.environ["FENCELOCK_URL"] = "memory:"
    with FileLock(sys.argv[0] + ".lock") as lock:
        print(lock.fence > 0, [one.owned() for one in locks])
    for one in locks:
        one.release()
    r.close()

import fencelock.redis
r = redis.Redis.from_url(os.environ["FENCELOCK_URL"])
locks = [fencelock.redis.Lock(r, f"{sys.argv[1]}{ttl}", ttl, renew=not ttl) for ttl in (60, None)]
for one in locks:
    one.acquire()
"""


def test_drop_ins_work_in_a_handler_from_before_the_import(
    program: Callable[[str], Program], raw: redis.Redis, name: str
) -> None:
    assert program(DROP_INS).end() == (0, "True [True, True]\n")
    assert not raw.exists(f"{name}60", f"{name}None")


RELEASES = """
import asyncio, atexit, os, sys

def release_all():
    for release in releases:
        release()
    for release in async_releases:
        asyncio.run(release())
    # This shows the handler's own releases, as the close after it would end the leases, too.
    print(len(releases + async_releases), r.keys(name + "*"))
    r.close()

{before}
import redis, redis.asyncio
import fencelock, fencelock.aio, fencelock.redis
{after}

url, name = os.environ["FENCELOCK_URL"], sys.argv[1]
r, releases, async_releases = redis.Redis.from_url(url), [], []
DROP_INS = [(600, False, None), (600, False, "chosen"), (None, False, None), (None, True, None)]

for renew in (False, True):
    lease = fencelock.connect().lock(f"{{name}}{{renew}}", ttl=600, renew=renew).acquire()
    releases.append(lease.release)
for index, (timeout, renew, token) in enumerate(DROP_INS):
    lock = fencelock.redis.Lock(r, f"{{name}}{{index}}", timeout, renew=renew)
    assert lock.acquire(token=token)
    releases.append(lock.release)

async def main():
    client, theirs = await fencelock.aio.connect(), redis.asyncio.Redis.from_url(url)
    for renew in (False, True):
        lease = await client.lock(f"{{name}}-aio{{renew}}", ttl=600, renew=renew).acquire()
        async_releases.append(lease.release)
    for index, (timeout, renew, token) in enumerate(DROP_INS):
        lock = fencelock.redis.asyncio.Lock(theirs, f"{{name}}-aio{{index}}", timeout, renew=renew)
        assert await lock.acquire(token=token)
        async_releases.append(lock.release)

asyncio.run(main())
"""


@pytest.mark.server
@pytest.mark.parametrize("place", ["before", "after"])
def test_a_release_in_an_exit_handler_is_delivered(
    program: Callable[[str], Program], place: str
) -> None:
    lines = {"before": "", "after": "", place: "atexit.register(release_all)"}
    assert program(RELEASES.format(**lines)).end() == (0, "12 []\n")


IMPORTS = """
import atexit, sys

@atexit.register
def late():
    import fencelock
    sys.modules["keep"] = fencelock.connect().lock(sys.argv[1], ttl=600).acquire()
"""


@needs_glibc
def test_a_handler_that_imports_fencelock_leaves_no_lease(
    program: Callable[[str], Program], raw: redis.Redis, name: str
) -> None:
    assert program(IMPORTS).end() == (0, "")
    eventually(lambda: not raw.exists(name), "the release")


BUFFERED = """
import io, os, sys
import fencelock

class Raw(io.RawIOBase):
    def __init__(self, is_held):
        self.is_held, self.report = is_held, os.write

    def writable(self):
        return True

    def write(self, data):
        self.report(1, b"%s: %r" % (data, self.is_held()))
        return len(data)

lease = fencelock.connect().lock(sys.argv[1], ttl=600, renew={renew}).acquire()
file = io.BufferedWriter(Raw(lease._native.is_held))
file.write(b"held at the flush")
"""


@needs_glibc
@pytest.mark.parametrize("renew", [True, False])
def test_a_lease_is_released_after_an_open_file_is_flushed(
    program: Callable[[str], Program], raw: redis.Redis, name: str, renew: bool
) -> None:
    assert program(BUFFERED.format(renew=renew)).end() == (0, "held at the flush: True")
    eventually(lambda: not raw.exists(name), "the release")


WORKER = """
import multiprocessing, multiprocessing.util, sys

def work(name, inbox):
    inbox.recv()
    import fencelock
    print(fencelock.connect().inspect(name).holder is not None, flush=True)

if __name__ == "__main__":
    import atexit
    context = multiprocessing.get_context("spawn")
    inbox, outbox = context.Pipe()
    # This handler runs after fencelock's, and before the one that joins the worker.
    atexit.register(outbox.send, "exits")
    import fencelock
    lease = fencelock.connect().lock(sys.argv[1]).acquire()
    context.Process(target=work, args=[sys.argv[1], inbox]).start()
"""


@pytest.mark.server
def test_a_lease_lasts_while_the_exit_joins_workers(program: Callable[[str], Program]) -> None:
    assert program(WORKER).end() == (0, "True\n")
