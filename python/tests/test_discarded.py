"""A discarded lease is left to expire once it can't be in use, and not before."""

import asyncio
import gc
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, SHORT_TTL, Program, eventually
from fencelock import DistributedLock

pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")


def run_thread(work: Callable[[], object]) -> None:
    thread = threading.Thread(target=work)
    thread.start()
    thread.join(HANG_LIMIT)
    # Without the GIL, only the garbage collector frees the values of a `threading.local`.
    gc.collect()


def is_renewing(client: fencelock.Client | fencelock.aio.Client) -> bool:
    return client._native.has_leases()


def test_the_lock_of_an_ended_thread_becomes_free(client: fencelock.Client, name: str) -> None:
    run_thread(client.lock(name, ttl=SHORT_TTL).acquire)
    eventually(lambda: not client.inspect(name).holders, "the expiry")


@pytest.mark.parametrize("kind", ["lock", "set", "distributed", "not_thread_local"])
def test_a_lease_is_renewed_until_its_thread_ends(
    client: fencelock.Client, name: str, kind: str
) -> None:
    def acquire() -> None:
        if kind == "lock":
            client.lock(name).acquire()
        elif kind == "set":
            client.lock_all([name, name + "2"]).acquire()
        else:
            DistributedLock(name, client=client, thread_local=kind == "distributed").acquire()

    with ThreadPoolExecutor(1) as pool:
        pool.submit(acquire).result(HANG_LIMIT)
        gc.collect()
        assert is_renewing(client)
    gc.collect()
    assert not is_renewing(client)


def test_a_lease_that_outlives_its_thread_is_renewed_until_it_is_discarded(
    client: fencelock.Client, name: str
) -> None:
    leases = []
    run_thread(lambda: leases.append(client.lock(name).acquire()))
    assert is_renewing(client)
    leases.clear()
    gc.collect()
    assert not is_renewing(client)


@pytest.mark.parametrize(
    "acquire",
    [
        lambda client, name: client.lock(name).try_acquire(),
        lambda client, name: client.lock(name).acquire(timeout=0),
        lambda client, name: client.election(name).campaign(),
        lambda client, name: DistributedLock(name, client=client).acquire(blocking=False),
    ],
    ids=["try", "no_time", "campaign", "distributed"],
)
def test_a_single_attempt_or_a_leader_keeps_its_lock(
    client: fencelock.Client, name: str, acquire: Callable[[fencelock.Client, str], object]
) -> None:
    run_thread(lambda: acquire(client, name))
    with pytest.raises(fencelock.AcquireTimeoutError):
        client.lock(name).acquire(timeout=0.2)
    assert is_renewing(client)


@pytest.mark.parametrize("timeout", [None, 0])
def test_a_lock_that_lingers_is_treated_alike(
    client: fencelock.Client, name: str, timeout: float | None
) -> None:
    lock = client.lock(name, linger=1)

    def discard_after_many() -> None:
        for _ in range(200):
            lock.acquire().release()
        lock.acquire(timeout)

    run_thread(discard_after_many)
    assert is_renewing(client) == (timeout == 0)


@pytest.mark.parametrize("is_set", [False, True])
def test_a_lease_is_renewed_until_the_task_ends_that_called_acquire(
    url: str, name: str, is_set: bool
) -> None:
    async def request(client: fencelock.aio.Client) -> None:
        lock = client.lock_all([name, name + "2"]) if is_set else client.lock(name)
        # `gather` runs the acquire in another task, whose end means nothing.
        await asyncio.gather(lock.acquire())
        for _ in range(5):
            await asyncio.sleep(0)
            gc.collect()
        assert is_renewing(client)

    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            await (task := asyncio.create_task(request(client)))
            await asyncio.to_thread(eventually, lambda: not is_renewing(client))
            assert task.done()

    asyncio.run(main())


@pytest.mark.parametrize("is_distributed", [False, True])
def test_only_its_own_threads_wait_ends_a_discarded_distributed_lock(
    client: fencelock.Client, name: str, is_distributed: bool
) -> None:
    def wait() -> None:
        lock = DistributedLock(name, client=client) if is_distributed else client.lock(name)
        with pytest.raises(fencelock.AcquireTimeoutError) as timeout:
            lock.acquire(timeout=0.2)
        assert not isinstance(timeout.value, fencelock.WouldDeadlockError)

    DistributedLock(name, client=client, ttl=600).acquire()
    gc.collect()
    with ThreadPoolExecutor(1) as pool:
        pool.submit(wait).result(HANG_LIMIT)
    assert is_renewing(client)
    wait()
    assert not is_renewing(client)


SERVICE = """
import sys, threading, warnings, fencelock
warnings.simplefilter("ignore", ResourceWarning)
client = fencelock.connect()
client.lock(sys.argv[1]).acquire()

def serve():
    threading.main_thread().join()
    print(client._native.has_leases(), flush=True)

threading.Thread(target=serve).start()
"""


def test_a_service_keeps_the_lock_of_its_main_thread(program: Callable[[str], Program]) -> None:
    assert program(SERVICE).end()[1].splitlines()[-1] == "True"


DJANGO = """
import gc, logging, sys, time, warnings, django.conf, fencelock
from django.core.wsgi import get_wsgi_application
from django.test import RequestFactory
from django.urls import path

warnings.simplefilter("ignore", ResourceWarning)
logging.disable()
gc.disable()
django.conf.settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="none")
client = fencelock.connect()

def drop(request):
    client.lock(sys.argv[1]).acquire()
    raise ValueError

def drop_in_a_cycle(request):
    cycle = [fencelock.DistributedLock(sys.argv[1] + "2", client=client)]
    cycle[0].acquire()
    cycle.append(cycle)
    raise ValueError

urlpatterns = [path("plain", drop), path("cycle", drop_in_a_cycle)]
application = get_wsgi_application()
for view in ("/plain", "/cycle"):
    response = application(RequestFactory().get(view).environ, lambda *_: None)
    print(response.status_code, client._native.has_leases(), flush=True)
    response.close()
    while client._native.has_leases():
        time.sleep(0.01)
"""


@pytest.mark.ci
def test_a_lease_is_renewed_until_its_django_request_ends(
    program: Callable[[str], Program],
) -> None:
    assert program(DJANGO).end() == (0, "500 True\n500 True\n")
