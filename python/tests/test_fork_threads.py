"""Forks while other threads connect, lock and close.

Engine threads start and end meanwhile. No child may inherit a mutex that one of them had locked.
"""

from collections.abc import Callable

import pytest

from conftest import LONG, Program
from fencelock._process._no_gil import NO_GIL

pytestmark = pytest.mark.unix("fork")

ROUNDS, FORKS = (6, 250) if LONG else (1, 20)

FORKING = """
import os, signal, sys, threading
import fencelock

name, forks = sys.argv[1], FORKS
over = threading.Event()

def churn(number):
    lock_name = f"{name}-{number}"
    while not over.is_set():
        with fencelock.connect() as client:
            client.lock(lock_name).acquire().release()

threads = [threading.Thread(target=churn, args=(number,)) for number in range(3)]
for thread in threads:
    thread.start()
own = fencelock.connect()
lease = own.lock(f"{name}-own").acquire()
for number in range(forks):
    pid = os.fork()
    if pid == 0:
        # The alarm kills a child that hangs, which fails the test.
        signal.alarm(int(HANG_LIMIT))
        status = 1
        try:
            with fencelock.connect() as client:
                client.lock(f"{name}-child-{number}").acquire().release()
            own.lock(f"{name}-copy-{number}").acquire().release()
            assert not lease.is_held()
            status = 0
        finally:
            os._exit(status)
    status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
    assert status == 0, f"child {number}: {status}"
    print(number, flush=True)
over.set()
for thread in threads:
    thread.join()
lease.check()
lease.release()
""".replace("FORKS", str(FORKS))


@pytest.mark.each_store
@pytest.mark.ci
@pytest.mark.skipif(NO_GIL, reason="a child can inherit a locked mutex of the interpreter itself")
@pytest.mark.parametrize("part", range(ROUNDS))
def test_no_child_of_a_busy_process_hangs(program: Callable[[str], Program], part: int) -> None:
    forking = program(FORKING)
    forking.expect_iterations(FORKS)
    assert forking.end() == (0, "")
