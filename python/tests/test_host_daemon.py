"""Programs that daemonize as Celery does: they fork twice, and close every descriptor."""

from collections.abc import Callable

import pytest

from conftest import Program

pytestmark = [pytest.mark.ci, pytest.mark.unix("fork")]

DAEMON = """
import gc, os, socket, sys, threading, time, traceback
import fencelock

client = fencelock.connect()
lock = client.lock(sys.argv[1], ttl=600)
free = client.lock(sys.argv[1] + "-free", ttl=600)
lease = lock.acquire()
later = []
waiter = threading.Thread(target=lambda: later.append(lock.acquire()))
waiter.start()
while client.inspect(lock.name).waiters == 0:
    pass
report = __file__ + ".report"
used = [int(number) for number in os.listdir("/proc/self/fd")]

def daemon():
    os.closerange(0, os.sysconf("SC_OPEN_MAX"))
    # Reuse every descriptor number that fencelock had, for the program's own files and sockets.
    foreign = []
    while len(foreign) <= max(used) + 8:
        file = os.open(f"{report}.{len(foreign)}", os.O_RDWR | os.O_CREAT)
        foreign.append(file)
        ends = socket.socketpair()
        foreign += [end.detach() for end in ends]
    identities = [os.fstat(number) for number in foreign]

    assert lease.lost_reason() is fencelock.LossReason.FORKED
    with free as own:
        own.renew()
        assert client.inspect(lock.name).holders[0].fence > 0
        try:
            lock.acquire(timeout=0.1)
        except (fencelock.AcquireTimeoutError, fencelock.UnavailableError):  # Or a slow server.
            pass
        else:
            raise AssertionError
    # Fork workers, as a daemon does.
    for _ in range(2):
        pid = os.fork()
        if pid == 0:
            with free:
                pass
            os._exit(0)
        assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 0
    with free:
        pass
    globals().pop("lease")
    gc.collect()
    client.close()

    for number, identity in zip(foreign, identities, strict=True):
        now = os.fstat(number)
        assert (now.st_dev, now.st_ino, now.st_size) == (
            identity.st_dev, identity.st_ino, identity.st_size
        ), number
    for first, second in zip(foreign[1::3], foreign[2::3], strict=True):
        os.write(first, b"only this")
        assert os.read(second, 100) == b"only this"

if os.fork() == 0:
    os.setsid()
    if os.fork() > 0:
        os._exit(0)
    try:
        daemon()
        outcome = "daemon"
    except BaseException:
        outcome = traceback.format_exc()
    with open(report + ".part", "w") as file:
        file.write(outcome)
    os.rename(report + ".part", report)
    sys.exit(0)

assert os.waitstatus_to_exitcode(os.wait()[1]) == 0
while not os.path.exists(report):
    lease.check()
    time.sleep(0.01)
with open(report) as file:
    print(file.read(), flush=True)
lease.renew()
lease.release()
waiter.join()
later[0].release()
print("parent", flush=True)
"""


@pytest.mark.each_store
def test_daemon_that_closes_every_descriptor_reconnects(
    program: Callable[[str], Program],
) -> None:
    daemon = program(DAEMON)
    daemon.expect("daemon")
    daemon.expect("parent")
    assert daemon.end() == (0, "")


CLOSES_DESCRIPTORS = """
import os, sys, threading, time
from pathlib import Path
import fencelock

CLOCK_MONOTONIC_COARSE = 6

def others():
    tasks = [Path("/proc/self/task", task) for task in os.listdir("/proc/self/task")]
    own = str(threading.get_native_id())
    try:
        return [(task / "status").read_text() for task in tasks if task.name != own]
    except (FileNotFoundError, ProcessLookupError):
        return ["a thread has just ended"]

client = fencelock.connect(response_timeout=HANG_LIMIT)
lock = client.lock(sys.argv[1], ttl=SHORT_TTL)
lease = lock.acquire()
used = [int(number) for number in os.listdir("/proc/self/fd")]
# A thread that is entering a system call can't notice that its descriptor was closed. So wait until
# all threads sleep, none ran between two reads, and the lease was just renewed.
before, now = None, others()
while (
    now != before
    or any("S (sleeping)" not in thread for thread in now)
    or lease.remaining() < SHORT_TTL - 0.3
):
    time.sleep(0.005)
    looked = time.monotonic()
    before, now = now, others()
os.closerange(3, os.sysconf("SC_OPEN_MAX"))
if time.monotonic() - looked > 0.1:
    # The machine stalled in between, and the next renewal may be in flight. Start over.
    os.execv(sys.executable, sys.orig_argv)
flags = os.O_RDWR | os.O_CREAT
foreign = [os.open(f"{__file__}.{number}", flags) for number in range(max(used) + 8)]
identities = [os.fstat(number) for number in foreign]
# The engine checks for closed descriptors once per tick of this clock.
tick = time.clock_gettime(CLOCK_MONOTONIC_COARSE)
while time.clock_gettime(CLOCK_MONOTONIC_COARSE) == tick:
    pass

try:
    lease.release()
except fencelock.LockLostError as error:
    print(error.reason, flush=True)
assert not lease.is_held()
# The old lease expires, and a new one can be acquired and renewed.
with lock as own:
    own.renew()
    assert client.inspect(lock.name).holders[0].fence == own.fence
    if os.fork() == 0:
        assert client.lock(lock.name + "-child").acquire().release() is None
        assert identities == [os.fstat(number) for number in foreign]
        os._exit(0)
    assert os.waitstatus_to_exitcode(os.wait()[1]) == 0
client.close()
assert identities == [os.fstat(number) for number in foreign]
print("done", flush=True)
"""


@pytest.mark.server
def test_closing_every_descriptor_counts_as_a_fork(program: Callable[[str], Program]) -> None:
    process = program(CLOSES_DESCRIPTORS)
    process.expect("forked")
    process.expect("done")
    code, output = process.end()
    assert code == 0, output


# SQLite keeps its state for a file as long as the process lives, so a file store can't recover.
CLOSES_DESCRIPTORS_OF_A_FILE = (
    CLOSES_DESCRIPTORS.split("# The old lease expires")[0]
    + """
try:
    lock.acquire()
except fencelock.UnavailableError as error:
    assert "restart this process" in str(error), error
    assert not error.retryable
    print("told", flush=True)
assert fencelock.connect("memory:").lock("x").acquire().release() is None
assert identities == [os.fstat(number) for number in foreign]
print("done", flush=True)
"""
)


@pytest.mark.file
def test_closing_every_descriptor_makes_a_file_store_unavailable(
    program: Callable[[str], Program],
) -> None:
    process = program(CLOSES_DESCRIPTORS_OF_A_FILE)
    for line in ("forked", "told", "done"):
        process.expect(line)
    code, output = process.end()
    assert code == 0, output
