"""Programs and pickles written against earlier releases keep working."""

from __future__ import annotations

import asyncio
import dataclasses
import inspect
import pickle
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, eventually
from fencelock import Holder, Inspection

HOLDER = Holder("1", False, 7, 10.0, 9.5, "billing")


def test_inspection_has_the_attribute_holder(client: fencelock.Client, name: str) -> None:
    assert client.inspect(name).holder is None
    with client.lock(name, label="billing") as lease:
        holder = client.inspect(name).holder
        assert holder is not None
        assert (holder.label, holder.fence) == ("billing", lease.fence)
        assert holder.slot == 0


@pytest.mark.parametrize("seen", [("a", HOLDER, 0), ("a", (HOLDER,), 0)], ids=["one", "all"])
def test_inspection_takes_the_arguments_of_each_release(seen: tuple[Any, ...]) -> None:
    made = Inspection(*seen)
    assert (made.holder, made.holders) == (HOLDER, (HOLDER,))
    assert made == Inspection(name="a", holder=HOLDER, waiters=0)
    assert dataclasses.replace(made, holders=()) == Inspection("a", None, 0)
    assert dataclasses.asdict(made)["holder"] == dataclasses.asdict(HOLDER)
    assert pickle.loads(pickle.dumps(made)).holder == HOLDER


class State:
    """Pickles as an object of class `kind` with the state of an earlier release."""

    def __init__(self, kind: type[object], state: list[object]) -> None:
        self.kind, self.state = kind, state

    def __reduce__(self) -> tuple[object, ...]:
        return object.__new__, (self.kind,), self.state


def test_pickles_of_each_release_are_read() -> None:
    without_slot = State(Holder, ["1", False, 7, 10.0, 9.5, "billing"])
    assert pickle.loads(pickle.dumps(without_slot)) == HOLDER
    for holders in (without_slot, (without_slot,)):
        seen = pickle.loads(pickle.dumps(State(Inspection, ["a", holders, 2])))
        assert seen == Inspection("a", (HOLDER,), 2)
        assert seen.holder == HOLDER
    free = pickle.loads(pickle.dumps(State(Inspection, ["a", None, 0])))
    assert free == Inspection("a", (), 0)


@pytest.mark.usefixtures("url")
def test_a_deadlock_with_a_timeout_is_also_a_timeout_error(name: str) -> None:
    """The holder may call a helper that catches the timeout, and skips its work."""
    client = fencelock.connect()
    distributed = fencelock.DistributedLock(name)
    with client.lock(name):
        for wait in (client.lock(name).acquire, distributed.acquire, acquire_all(client, name)):
            with pytest.raises(fencelock.AcquireTimeoutError) as caught:
                wait(timeout=HANG_LIMIT)
            assert isinstance(caught.value, fencelock.WouldDeadlockError)
            assert isinstance(caught.value, TimeoutError)
            assert (caught.value.kind, caught.value.lock) == ("would_deadlock", name)
            assert pickle.loads(pickle.dumps(caught.value)).lock == name
        # Without a timeout, the error is no `TimeoutError`.
        with pytest.raises(fencelock.WouldDeadlockError) as endless:
            client.lock(name).acquire()
        assert not isinstance(endless.value, TimeoutError)
    client.close()


def acquire_all(client: fencelock.Client, name: str) -> Any:
    return client.lock_all([client.lock(name), client.lock(f"{name}-2")]).acquire


@pytest.mark.usefixtures("url")
def test_a_deadlock_under_an_asyncio_timeout_is_a_timeout_error(name: str) -> None:
    async def main() -> None:
        async with fencelock.aio.connect() as client:
            lock = client.lock(name)
            async with lock:
                with pytest.raises(TimeoutError):
                    async with asyncio.timeout(0.05), lock.acquire():
                        pytest.fail("not free")
                with pytest.raises(TimeoutError):
                    await asyncio.wait_for(lock.acquire(), 0.05)

    asyncio.run(main())


CLASSES = [
    *(fencelock.Client, fencelock.Lock, fencelock.Lease, fencelock.DistributedLock),
    *(fencelock.aio.Client, fencelock.aio.Lock, fencelock.aio.Lease),
]


@pytest.mark.parametrize("cls", CLASSES, ids=lambda cls: f"{cls.__module__}.{cls.__name__}")
def test_every_name_in_dir_can_be_read(cls: type[object]) -> None:
    """Mocks, documentation tools and debuggers read every name that `dir` lists."""
    assert [name for name in dir(cls) if not hasattr(cls, name)] == []
    assert inspect.getmembers(cls)
    assert mock.create_autospec(cls)


def test_a_generator_function_works_as_on_lost(client: fencelock.Client, name: str) -> None:
    events = []

    def on_lost(lease: fencelock.Lease) -> Iterator[None]:
        events.append(lease.name)
        yield
        events.append("to its end")

    lease = client.lock(name, on_lost=on_lost).acquire()
    client.force_release(name)
    eventually(lambda: events == [name, "to its end"], "the callback")
    with pytest.raises(fencelock.LockLostError):
        lease.release()


def test_a_lock_is_entered_and_left_by_two_functions(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    with ThreadPoolExecutor(1) as pool:
        for thread in (None, pool):
            lock.__enter__()
            assert client.lock(name).try_acquire() is None
            if thread is None:
                lock.__exit__(None, None, None)
            else:
                thread.submit(lock.__exit__, None, None, None).result(HANG_LIMIT)
            client.lock(name).acquire(HANG_LIMIT).release()
