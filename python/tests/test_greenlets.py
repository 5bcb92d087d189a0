"""gevent and eventlet: a greenlet that waits lets the others run."""

from collections.abc import Callable

import pytest
import redis

import fencelock
from conftest import HANG_LIMIT, Program

pytestmark = pytest.mark.unix("gevent and eventlet, which are not installed under wine")

GEVENT = """
from gevent import monkey
monkey.patch_all()
import gevent
from gevent import Timeout, getcurrent

spawn, kill = gevent.spawn, gevent.Greenlet.kill
in_real_thread = gevent.get_hub().threadpool.apply
"""
LIBUV = "import os\nos.environ['GEVENT_LOOP'] = 'libuv'" + GEVENT
EVENTLET = """
import warnings
# eventlet warns that it is deprecated.
warnings.simplefilter("ignore")
import eventlet
eventlet.monkey_patch()
from eventlet import Timeout, getcurrent, spawn, kill
from eventlet.tpool import execute as in_real_thread
"""
COMMON = """
import os, queue, sys, threading, time
import fencelock

name = sys.argv[1]

def together(*works):
    threads = [threading.Thread(target=work) for work in works]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()

def until(condition):
    while not condition():
        time.sleep(0.002)
"""

Green = Callable[[str], Program]


@pytest.fixture(params=[GEVENT, LIBUV, EVENTLET], ids=["gevent", "libuv", "eventlet"])
def green(request: pytest.FixtureRequest, program: Callable[[str], Program]) -> Green:
    """Starts a program whose threads are greenlets."""
    return lambda code: program(request.param + COMMON + code)


EXCLUDE = """
client = fencelock.connect()
lock = client.lock(name, ttl=600)
inside, fences = [], []

def work():
    for _ in range(5):
        with lock as lease:
            inside.append(getcurrent())
            time.sleep(0.001)
            assert inside.pop() is getcurrent() and not inside
            fences.append(lease.fence)

together(*[work] * 10)
assert fences == sorted(set(fences)) and len(fences) == 50
client.close()
print("done")
"""


@pytest.mark.each_store
def test_greenlets_exclude_each_other(green: Green) -> None:
    assert green(EXCLUDE).end() == (0, "done\n")


SETS = """
client = fencelock.connect()
names, lost = [name, name + "-2"], queue.Queue()

def work():
    with client.lock_all(client.lock(each, ttl=600, confirm_release=False) for each in names):
        time.sleep(0.001)
    client.lock_all(names).acquire().release()

together(work, work, work)
try:
    with client.lock_all(names) as leases:
        leases.on_lost(lost.put)
        client.force_release(names[1])
        # Without a timer, gevent would end this wait as one that blocks for ever.
        assert lost.get(timeout=HANG_LIMIT) is leases[1]
except fencelock.LockLostError as error:
    print(error.lock == names[1], client.inspect(name).holders)
"""


def test_greenlets_hold_sets(green: Green) -> None:
    assert green(SETS).end() == (0, "True ()\n")


INTERRUPTED_WAITS = """
client = fencelock.connect()
lock = client.lock(name, ttl=600)
lease = lock.acquire()

def limited():
    try:
        with Timeout(0.05):
            lock.acquire()
    except Timeout:
        print("timeout")

together(limited)
until(lambda: client.inspect(name).waiters == 0)
waiting = spawn(lock.acquire)
until(lambda: client.inspect(name).waiters == 1)
kill(waiting)
until(lambda: client.inspect(name).waiters == 0)

# Kill the waiter at various moments while the grant is in flight.
got = []
for round in range(40 if LONG else 16):
    waiting = spawn(lambda: got.append(lock.acquire()))
    until(lambda: client.inspect(name).waiters == 1)
    lease.release()
    for _ in range(round % 8):
        time.sleep(0)
    kill(waiting)
    while got:
        got.pop().release()
    lease = lock.acquire(timeout=HANG_LIMIT)
print("done")
"""


def test_greenlet_that_gives_up_leaves_nothing_behind(green: Green) -> None:
    assert green(INTERRUPTED_WAITS).end() == (0, "timeout\ndone\n")


AS_THREADS = """
client = fencelock.connect()
lock = client.lock(name, ttl=600)
own = fencelock.DistributedLock(name + "-own", ttl=600, blocking_timeout=HANG_LIMIT)
held, free = threading.Event(), threading.Event()

def holder():
    with lock as lease, own:
        lease.renew()
        fence = lease.fence
        held.set()
        until(lambda: client.inspect(name).waiters == 1)
        for inner in (client.lock(name).acquire, fencelock.DistributedLock(own.lock_name).acquire):
            try:
                inner()
            except fencelock.WouldDeadlockError:
                print("would deadlock")

def other():
    held.wait()
    assert lock.try_acquire() is None and own.lease is None
    try:
        own.release()
    except fencelock.NotHeldError:
        print("not held")
    with lock, own:
        pass

together(holder, other)

lost = queue.Queue()
lease = client.lock(name + "-lost", ttl=0.1, renew=False, on_lost=lost.put).acquire()
assert lost.get(timeout=HANG_LIMIT) is lease
kept = lock.acquire()
print("done")
"""


@pytest.mark.server
def test_each_greenlet_counts_as_a_thread(
    green: Green, client: fencelock.Client, name: str
) -> None:
    output = "not held\nwould deadlock\nwould deadlock\ndone\n"
    assert green(AS_THREADS).end() == (0, output)
    # The program's exit has released the lock.
    client.lock(name).acquire(timeout=HANG_LIMIT).release()


ENDLESS_CALLBACK = """
begun = threading.Event()

def endless(lease):
    begun.set()
    time.sleep(600)

lease = fencelock.connect().lock(name, ttl=600, on_lost=endless).acquire()
fencelock.connect().force_release(name)
try:
    lease.renew()
except fencelock.LockLostError:
    begun.wait()
print("done")
"""


@pytest.mark.server
def test_exit_is_silent_beside_a_callback_that_never_ends(
    program: Callable[[str], Program],
) -> None:
    assert program(EVENTLET + COMMON + ENDLESS_CALLBACK).end() == (0, "done\n")


REAL_THREADS = """
client = in_real_thread(fencelock.connect)
lost = queue.SimpleQueue()
lock = client.lock(name, ttl=600)
lease = in_real_thread(lock.acquire)
assert lock.try_acquire() is None

def release():
    until(lambda: client.inspect(name).waiters == 1)
    lease.release()

together(release, lambda: in_real_thread(lock.acquire).release())
print("done")
"""


@pytest.mark.server
def test_real_threads_beside_the_hub_block_only_themselves(green: Green) -> None:
    assert green(REAL_THREADS).end() == (0, "done\n")


FORK = """
client = fencelock.connect()
lock = client.lock(name, ttl=600)
together(lambda: lock.acquire().release())
lease = lock.acquire()
child = os.fork()
if child == 0:
    assert lease.lost_reason() == "forked"
    other = client.lock(name + "-child")
    together(*[lambda: other.acquire().release()] * 3)
    print("child", flush=True)
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0
together(lease.release, lambda: lock.acquire().release())
print("parent")
"""


@pytest.mark.server
def test_greenlets_work_after_a_fork(green: Green) -> None:
    assert green(FORK).end() == (0, "child\nparent\n")


WAIT = """
lock = fencelock.connect().lock(name)
spawn(lambda: lock.acquire().release())
gevent.wait()
print("done")
"""


@pytest.mark.server
@pytest.mark.parametrize("gevent", [GEVENT, LIBUV], ids=["gevent", "libuv"])
def test_client_does_not_keep_the_hub_from_ending(
    program: Callable[[str], Program], gevent: str
) -> None:
    assert program(gevent + COMMON + WAIT).end() == (0, "done\n")


IDLE = """
client = fencelock.connect()
lock = client.lock(name)
lock.acquire().release()
print("ready", flush=True)
sys.stdin.readline()
lock.acquire().release()
print("done")
"""


def test_connection_that_broke_while_idle_is_no_error(green: Green, raw: redis.Redis) -> None:
    idle = green(IDLE)
    idle.expect("ready")
    raw.client_kill_filter(_type="normal", skipme=True)
    assert idle.process.communicate("\n", HANG_LIMIT)[0] == "done\n"


HUBS = """
client = fencelock.connect()
lock = client.lock(name)
start_thread = monkey.get_original("_thread", "start_new_thread")
ended = []

def work():
    # The first wait creates this thread's hub.
    time.sleep(0)
    lock.acquire().release()
    gevent.get_hub().destroy(destroy_loop=True)
    ended.append(1)

def descriptors():
    before = len(ended)
    start_thread(work, ())
    until(lambda: len(ended) > before)
    return len(os.listdir("/proc/self/fd"))

first = descriptors()
for _ in range(10):
    descriptors()
until(lambda: len(os.listdir("/proc/self/fd")) <= first + 2)
print("done")
"""


@pytest.mark.file
def test_gevent_hubs_of_other_threads_leave_nothing_open(program: Callable[[str], Program]) -> None:
    assert program(GEVENT + COMMON + HUBS).end() == (0, "done\n")


TRANSACTIONS = """
import django
from django.conf import settings
from django.db import connection, transaction

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(DATABASES={"default": database})
django.setup()
client, events = fencelock.connect(), []

def request():
    with transaction.atomic():
        with client.lock(name):
            connection.cursor().execute("SELECT 1")
        events.append("kept")
        until(lambda: client.inspect(name).waiters)
        events.append("commit")
    connection.connection.close()

def rival():
    until(lambda: events)
    with client.lock(name):
        events.append("rival")

together(request, rival)
print(*events)
"""


def test_a_greenlet_waits_for_the_transaction_of_another(green: Green) -> None:
    assert green(TRANSACTIONS).end() == (0, "kept commit rival\n")


FILE_LOCK_TIMEOUT = """
from fencelock import filelock

path = os.path.join(os.path.dirname(__file__), "file.lock")
shared = filelock.FileLock(path, thread_local=False)
is_waiting = threading.Event()

def wait():
    with shared.acquire(cancel_check=is_waiting.set):
        print("acquired")

with filelock.FileLock(path):
    waiter = threading.Thread(target=wait)
    waiter.start()
    is_waiting.wait()
    for _ in range(20):
        try:
            shared.acquire(timeout=0.0009)
        except filelock.Timeout:
            continue
        print("two holders")
waiter.join()
"""


@pytest.mark.file
def test_the_end_of_a_file_locks_timeout_gives_no_warning_with_libuv(
    program: Callable[[str], Program],
) -> None:
    assert program(LIBUV + COMMON + FILE_LOCK_TIMEOUT).end() == (0, "acquired\n")


CALLBACK_IN_HUB = """
client = fencelock.connect()
lock, outcomes = client.lock(name, ttl=600), []

def handle(*_):
    try:
        lock.acquire(timeout=1).release()
        outcomes.append("acquired")
    except fencelock.WouldDeadlockError as error:
        outcomes.append("refused" if "blocks the hub" in str(error) else error)
    except fencelock.AcquireTimeoutError:
        outcomes.append("timed out")

def call_in_hub():
    # A signal's handler runs in the hub while all greenlets wait.
    count = len(outcomes)
    if "gevent" in sys.modules:
        gevent.get_hub().loop.run_callback(handle)
    else:
        eventlet.hubs.get_hub().schedule_call_global(0, handle)
    until(lambda: len(outcomes) > count)

with lock:
    call_in_hub()

# A real thread could release its lease while the hub is blocked.
held = in_real_thread(lock.acquire)
call_in_hub()
held.release()

# This lease would expire, so only the waiting greenlet can block the callback for ever.
held = client.lock(name, ttl=600, renew=False).acquire()
call_in_hub()

def interrupt():
    until(lambda: client.inspect(name).waiters == 1)
    call_in_hub()
    held.release()

together(lambda: lock.acquire().release(), interrupt)
print(outcomes)
"""


@pytest.mark.server
def test_a_callback_of_the_hub_does_not_wait_behind_a_greenlet(green: Green) -> None:
    outcomes = ["refused", "timed out", "timed out", "refused"]
    assert green(CALLBACK_IN_HUB).end() == (0, f"{outcomes}\n")


BESIDE_A_LOOP = """
import asyncio
import fencelock.aio

client = fencelock.connect()
held = client.lock(name).acquire()

async def take():
    async with fencelock.aio.connect() as other, other.lock(name):
        pass

def release_for_both():
    until(lambda: client.inspect(name).waiters == 2)
    held.release()

loop = spawn(asyncio.run, take())
until(lambda: client.inspect(name).waiters == 1)
spawn(release_for_both)
with client.lock(name):
    print("acquired")
loop.get()
"""


@pytest.mark.server
def test_a_greenlet_waits_behind_a_task_of_another_greenlet(
    program: Callable[[str], Program],
) -> None:
    """After an import before the patch, as with `gunicorn --preload`, greenlets share a thread."""
    code = "import fencelock" + GEVENT + COMMON + BESIDE_A_LOOP
    assert program(code).end() == (0, "acquired\n")
