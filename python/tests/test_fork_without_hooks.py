"""Children and daemons for which Python's fork hooks never ran are still notified of losses."""

from collections.abc import Callable

import pytest

from conftest import Program

pytestmark = pytest.mark.unix("fork")

# What uWSGI does by default: a fork in C, which runs none of Python's hooks.
FORK = "ctypes.PyDLL(None).fork()"
# What a daemon does that closes its descriptors without forking.
CLOSE = "await_idle_threads() or os.closerange(3, 1000) or time.sleep(0.02) or 0"

LOSE_A_LEASE = """
import asyncio, ctypes, logging, os, pathlib, queue, sys, time
import fencelock, fencelock.aio

lost, logged = queue.SimpleQueue(), queue.SimpleQueue()

class Told(logging.Handler):
    def emit(self, record):
        logged.put(record.getMessage())

def await_idle_threads():
    # A thread on its way into a system call can't notice that its descriptor is being closed.
    def statuses():
        tasks = pathlib.Path("/proc/self/task").iterdir()
        try:
            return [(it / "status").read_text() for it in tasks if it.name != str(os.getpid())]
        except (FileNotFoundError, ProcessLookupError):
            return ["a thread has just ended"]

    before, now = None, statuses()
    while now != before or any("S (sleeping)" not in status for status in now):
        time.sleep(0.001)
        before, now = now, statuses()

logging.getLogger("fencelock").addHandler(Told())
name = sys.argv[1]
client = fencelock.connect()
client.lock(f"{{name}}-before", on_lost=print).acquire().release()
child = {begin}
if child == 0:
    lease = client.lock(name, on_lost=lost.put).acquire(timeout=HANG_LIMIT)
    client.force_release(name)
    assert lost.get(timeout=HANG_LIMIT) is lease
    while name not in logged.get(timeout=HANG_LIMIT):
        pass

    async def main():
        async with fencelock.aio.connect() as other:
            try:
                async with other.lock(name):
                    await other.force_release(name)
                    await asyncio.sleep(HANG_LIMIT)
            except fencelock.LockLostError:
                print("told", flush=True)

    asyncio.run(main())
else:
    assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
"""


@pytest.mark.each_store
def test_a_child_forked_in_c_is_notified_of_losses(program: Callable[[str], Program]) -> None:
    assert program(LOSE_A_LEASE.format(begin=FORK)).end() == (0, "told\n")


# A file store is unusable once the process has closed SQLite's descriptors.
@pytest.mark.ci
@pytest.mark.server
def test_a_process_that_closed_every_descriptor_is_notified_of_losses(
    program: Callable[[str], Program],
) -> None:
    assert program(LOSE_A_LEASE.format(begin=CLOSE)).end() == (0, "told\n")
