"""`multiprocessing` and process pools, with each way to start a process."""

from collections.abc import Callable
from multiprocessing import get_all_start_methods

import pytest

from conftest import Program

WORKERS = """
import concurrent.futures, multiprocessing, os, sys, threading, warnings
import fencelock

# Python warns of its own `__mp_main__` when a worker formats a traceback.
warnings.filterwarnings("ignore", "Module globals is missing a __spec__.loader")
name, method, path = sys.argv[1], {method!r}, __file__ + ".count"
# A spawned worker creates its own client, and a forked worker inherits this one.
client = fencelock.connect()
lock = client.lock(name, ttl=600)

def count(_):
    with lock as lease:
        with open(path) as file:
            number = int(file.read())
        with open(path, "w") as file:
            file.write(str(number + 1))
        return os.getpid(), lease.fence

def fail():
    client.lock(name + "-held").acquire(timeout=0)

def one(results):
    results.put(count(None))

def main():
    with open(path, "w") as file:
        file.write("0")
    lease = client.lock(name + "-held", ttl=3).acquire()
    waiter = threading.Thread(target=lambda: client.lock(lease.name).acquire().release())
    waiter.start()
    lock.acquire().release()
    context = multiprocessing.get_context(method)

    results = context.SimpleQueue()
    processes = [context.Process(target=one, args=(results,)) for _ in range(3)]
    for process in processes:
        process.start()
    for process in processes:
        process.join()
        assert process.exitcode == 0, process.exitcode
    fences = [results.get()[1] for _ in processes]

    with concurrent.futures.ProcessPoolExecutor(3, mp_context=context) as pool:
        counted = list(pool.map(count, range(30)))
        assert os.getpid() not in [pid for pid, _ in counted]
        fences += [fence for _, fence in counted]
        # An error keeps its attributes across processes.
        error = pool.submit(fail).exception()
        assert type(error) is fencelock.AcquireTimeoutError, error
        assert error.lock == name + "-held" and error.kind == "acquire_timeout"
        # Clients, locks and leases can't be sent to another process.
        for thing in (client, lock, lease):
            error = pool.submit(print, thing).exception()
            assert type(error) is TypeError and "can't be pickled" in str(error), error
    assert len(set(fences)) == 33
    with open(path) as file:
        assert file.read() == "33"

    lease.renew()
    lease.release()
    waiter.join()
    print("done", flush=True)

if __name__ == "__main__":
    main()
"""


@pytest.mark.ci
@pytest.mark.parametrize("method", get_all_start_methods())
def test_workers_share_a_lock_and_do_not_disturb_the_parents_lease(
    program: Callable[[str], Program], method: str
) -> None:
    workers = program(WORKERS.format(method=method))
    workers.expect("done")
    assert workers.end() == (0, "")


LEFT = """
import multiprocessing, sys
import fencelock

def work():
    client = fencelock.connect()
    # The first lock lingers in the client. The second is never released, and is left to expire if
    # the worker ends by `_exit`, which follows its last flush.
    with client.lock(sys.argv[1], ttl=600, linger=1):
        pass
    kept.append(client.lock(sys.argv[1] + "-held", ttl=3).acquire())

kept = []
if __name__ == "__main__":
    worker = multiprocessing.get_context({method!r}).Process(target=work)
    worker.start()
    worker.join()
    with fencelock.connect() as client:
        for name in (sys.argv[1], sys.argv[1] + "-held"):
            with client.lock(name).acquire(timeout=HANG_LIMIT):
                pass
    print("free", flush=True)
"""


@pytest.mark.each_store
@pytest.mark.ci
@pytest.mark.parametrize("method", get_all_start_methods())
def test_a_worker_that_ends_leaves_no_lock_behind(
    program: Callable[[str], Program], method: str
) -> None:
    worker = program(LEFT.replace("{method!r}", repr(method)))
    worker.expect("free")
    assert worker.end() == (0, "")
