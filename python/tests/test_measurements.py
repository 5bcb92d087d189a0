"""Measurements without a library: groups, waits, subscribers, forks, greenlets and the exit."""

import asyncio
import pickle
import queue
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest

import fencelock
from conftest import HANG_LIMIT, Program, eventually
from fencelock import measurements
from fencelock.measurements import Series
from test_greenlets import EVENTLET, GEVENT

pytestmark = pytest.mark.server


def values(collected: Sequence[Series], name: str, group: str) -> list[float]:
    return [
        value
        for series in collected
        if series.name == f"fencelock.{name}" and series.attributes["fencelock.group"] == group
        for value in series.values
    ]


@pytest.fixture
def collected() -> Iterator[list[Series]]:
    collected: list[Series] = []
    unsubscribe = measurements.subscribe(collected.extend)
    yield collected
    unsubscribe()


def test_every_way_to_acquire_has_a_group(
    client: fencelock.Client, url: str, name: str, collected: list[Series]
) -> None:
    async def in_asyncio() -> None:
        async with fencelock.aio.connect(url) as client:
            async with client.lock(name, group="ways"):
                pass
            async with client.election(name, group="ways").campaign():
                pass
            await client.once(name, "2", lambda: None, group="ways")

    with client.lock(name, group="ways"):
        pass
    client.election(name, group="ways").campaign().release()
    client.once(name, "1", lambda: None, group="ways")
    with pickle.loads(pickle.dumps(fencelock.DistributedLock(name, group="ways"))):
        pass
    asyncio.run(in_asyncio())
    measurements.flush()
    assert sum(values(collected, "acquires", "ways")) == 7
    assert client.lock(name).group == "default"


@pytest.mark.parametrize("group", ["", "ä" * 33, None, b"orders", "\ud800"], ids=ascii)
def test_a_bad_group_is_refused(client: fencelock.Client, group: Any) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match=r"group|surrogates"):
        client.lock("a", group=group)


def test_a_wait_is_measured(client: fencelock.Client, name: str, collected: list[Series]) -> None:
    lock = client.lock(name, group="waits")
    with ThreadPoolExecutor() as pool:
        with lock as first:
            waiter = pool.submit(lock.acquire, HANG_LIMIT)
            # No `flush` here: the collector thread must report by itself.
            eventually(lambda: 1 in values(collected, "waiter.active", "waits"), "the waiter")
        with waiter.result() as second:
            measurements.flush()
    assert first.waited == 0 < second.waited < HANG_LIMIT
    assert values(collected, "wait.duration", "waits") == [pytest.approx(second.waited)]


@pytest.mark.parametrize("error", [KeyError, SystemExit, asyncio.CancelledError])
def test_subscribers_are_independent(
    client: fencelock.Client,
    name: str,
    caplog: pytest.LogCaptureFixture,
    error: type[BaseException],
) -> None:
    def broken(_: Sequence[Series]) -> None:
        measurements.flush()
        raise error("broken")

    early: list[Series] = []
    late: list[Series] = []
    lock = client.lock(name, group="several")
    ends = [measurements.subscribe(broken), measurements.subscribe(early.extend)]
    lock.acquire().release()
    end_late = measurements.subscribe(late.extend)
    lock.acquire().release()
    for end in ends * 2:
        end()
    lock.acquire().release()
    lock.acquire().release()
    end_late()
    assert [sum(values(one, "acquires", "several")) for one in (early, late)] == [2, 3]
    assert values(late, "losses", "several") == values(early, "losses", "several") == [0] * 6
    assert caplog.text.count("a listener of measurements failed") == 1
    assert measurements._collector_token is None


def test_a_listener_may_unsubscribe_itself() -> None:
    ends: queue.Queue[Callable[[], None]] = queue.Queue()
    calls = []

    def once(_: Sequence[Series]) -> None:
        calls.append(1)
        ends.get_nowait()()

    with measurements._mutex:
        ends.put(measurements.subscribe(once))
    measurements.flush()
    measurements.flush()
    assert calls == [1]
    eventually(lambda: "fencelock-measurements" not in str(threading.enumerate()), "its end")


def test_a_listener_must_be_a_plain_function() -> None:
    async def listener(_: Sequence[Series]) -> None:
        pass

    with pytest.raises(fencelock.InvalidArgumentError, match="coroutine function"):
        measurements.subscribe(listener)


NO_LISTENER = """
import sys, threading
import fencelock

with fencelock.connect().lock(sys.argv[1]):
    print([name for name in sys.modules if "measurements" in name or "opentelemetry" in name])
    print(sorted(thread.name for thread in threading.enumerate()))
"""


def test_nothing_is_loaded_without_a_listener(program: Callable[[str], Program]) -> None:
    assert program(NO_LISTENER).end() == (0, "[]\n['MainThread', 'fencelock-events']\n")


EXIT = """
import sys, threading
import fencelock

acquired = threading.Event()

def listen(taken):
    for series in taken:
        if series.name == "fencelock.acquires":
            acquired.set()
        if series.name == "fencelock.hold.duration":
            print("held", len(series.values))

fencelock.measurements.subscribe(listen)
lease = fencelock.connect().lock(sys.argv[1]).acquire()
# This runs as late as an exit handler that is older than fencelock's import.
fencelock._process._events.at_exit(lease.release)
assert acquired.wait(HANG_LIMIT)
if "gevent" in sys.modules:
    assert gevent.wait(timeout=HANG_LIMIT)
"""


@pytest.mark.parametrize(
    "host",
    [
        "",
        *(
            pytest.param(host, marks=[pytest.mark.ci, pytest.mark.unix("greenlets")])
            for host in (GEVENT, EVENTLET)
        ),
    ],
    ids=["threads", "gevent", "eventlet"],
)
def test_the_collector_does_not_block_the_exit_and_the_exit_flushes(
    program: Callable[[str], Program], host: str
) -> None:
    assert program(host + EXIT).end() == (0, "held 1\n")


FORK = """
import os, sys, threading, time
import fencelock

mutex, inside, heard = threading.Lock(), threading.Event(), []

def listen(taken):
    with mutex:
        if not inside.is_set():
            inside.set()
            # The fork happens during this sleep.
            time.sleep(0.2)
        heard.extend(
            series.attributes["fencelock.group"]
            for series in taken if series.name == "fencelock.lease.active"
        )

fencelock.measurements._LISTENER_TIMEOUT = HANG_LIMIT
fencelock.measurements.subscribe(listen)
client = fencelock.connect()
with client.lock(sys.argv[1], group="parent"):
    threading.Thread(target=fencelock.measurements.flush).start()
    inside.wait()
    if os.fork() == 0:
        heard.clear()
        with client.lock(sys.argv[1] + "2", group="child"):
            while not heard:
                time.sleep(0.01)
        print(set(heard), flush=True)
        os._exit(0)
    os.wait()
    flusher = threading.Thread(target=fencelock.measurements.flush)
    flusher.start()
    flusher.join()
    print(set(heard))
"""


@pytest.mark.unix("fork")
def test_a_child_reports_its_own_locks(program: Callable[[str], Program]) -> None:
    assert program(FORK).end() == (0, "{'child'}\n{'parent'}\n")
