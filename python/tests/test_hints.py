"""Errors tell users of redis-py, and users who make a common mistake, what to write instead."""

import inspect
import re
import subprocess
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import redis
import redis.lock

import fencelock
import fencelock.aio
from fencelock import DistributedLock
from fencelock._arguments import _hints


def options(function: Callable[..., object], *without: str) -> list[str]:
    return [name for name in inspect.signature(function).parameters if name not in without]


@pytest.mark.parametrize("option", options(redis.Redis.lock, "self", "name"))
def test_options_of_redis_pys_client_are_explained(client: fencelock.Client, option: str) -> None:
    given: Any = {option: None}
    with pytest.raises(fencelock.InvalidArgumentError, match=rf"lock\(\) takes no {option}"):
        client.lock("a", **given)


def test_lease_attributes_on_a_lock_are_explained(client: fencelock.Client) -> None:
    lock: Any = client.lock("a")
    with lock as lease:
        for name in _hints.LEASE_ATTRIBUTES:
            assert hasattr(lease, name)
            with pytest.raises(AttributeError, match=rf"lease\.{name}"):
                getattr(lock, name)
    for name in ("reacquire", "locked", "owned"):
        assert hasattr(redis.lock.Lock, name)
        with pytest.raises(AttributeError, match=r"lease|inspect"):
            getattr(lock, name)
    things: list[Any] = [lock, lease, DistributedLock("a")]
    for thing in things:
        with pytest.raises(AttributeError, match=r"leave extend\(\) out"):
            thing.extend(5)
    with pytest.raises(AttributeError, match="'Lock' object has no attribute 'nonsense'"):
        _ = lock.nonsense


def test_hints_are_not_listed_as_attributes(client: fencelock.Client) -> None:
    lock = client.lock("a")
    assert "acquire" in dir(lock)
    assert "acquire" in dir(fencelock.Lock)
    for name in _hints.NOT_IN_LOCK:
        assert not hasattr(lock, name)
        assert name not in dir(lock)
        # Completion and mocks call `dir` on the class.
        assert name not in dir(fencelock.Lock)


@pytest.mark.parametrize("module", [fencelock, fencelock.aio])
def test_direct_construction_names_the_factory(module: Any, client: fencelock.Client) -> None:
    with pytest.raises(TypeError, match=rf"{module.__name__}\.connect\(url\)"):
        module.Client("memory:")
    for arguments in (["a"], [client, "a"], []):
        with pytest.raises(TypeError, match=r"client\.lock\(name\)"):
            module.Lock(*arguments)


@pytest.mark.parametrize("option", options(redis.lock.Lock.acquire, "self"))
def test_options_of_redis_pys_acquire_are_explained(client: fencelock.Client, option: str) -> None:
    given: Any = {option: None}
    with pytest.raises(fencelock.InvalidArgumentError, match=rf"acquire\(\) takes no {option}"):
        client.lock("a").acquire(**given)


@pytest.mark.usefixtures("url")
def test_distributed_lock_takes_or_explains_the_options_of_redis_pys() -> None:
    served, refused = {"blocking_timeout": 3, "thread_local": False}, []
    for option in options(redis.lock.Lock.__init__, "self", "redis", "name", *served):
        given: Any = {option: None}
        with pytest.raises(fencelock.InvalidArgumentError, match=f"takes no {option}"):
            DistributedLock("a", **given)
        refused.append(option)
    assert {"timeout", "sleep", "blocking"} <= {*refused}
    all_served: Any = served
    DistributedLock("a", **all_served)


@pytest.mark.usefixtures("url")
def test_several_options_are_explained_at_once_and_typos_raise_type_error() -> None:
    given: Any = {"timeout": 10, "sleep": 0.1}
    with pytest.raises(fencelock.InvalidArgumentError, match=r"give ttl .*no sleep \(leave it out"):
        DistributedLock("a", **given)
    given["tll"] = 3
    with pytest.raises(TypeError, match="unexpected keyword argument 'tll'"):
        DistributedLock("a", **given)


GIVEN: dict[str, Callable[[Any], object]] = {
    "first": lambda other: DistributedLock(other, "a"),
    "second": lambda other: DistributedLock("a", other),
    "connect": fencelock.connect,
}


def test_redis_pys_order_of_arguments_is_corrected() -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match=r"\(name, client=client\)"):
        GIVEN["first"](redis.Redis(port=1))


def test_misplaced_arguments_of_distributed_lock_are_explained(client: fencelock.Client) -> None:
    wrong: Any = client
    for call in (GIVEN["first"], GIVEN["second"]):
        with pytest.raises(fencelock.InvalidArgumentError, match="client=client"):
            call(wrong)
    with pytest.raises(fencelock.InvalidArgumentError, match=r"fencelock\.connect"):
        DistributedLock("a", client=wrong.lock("a"))
    seconds: Any = 10
    with pytest.raises(fencelock.InvalidArgumentError, match="ttl=10"):
        DistributedLock("a", seconds)


MISTAKES: dict[str, tuple[str, Callable[[Any], object]]] = {
    "bytes": ("decode()", lambda client: client.lock(b"a")),
    "number": ("str(…)", lambda client: client.lock(17)),
    "decorator": ("function; give a str", lambda client: client.lock(lambda: None)),
    "path": ("write file: before it", lambda _: GIVEN["connect"](Path("locks.db"))),
    "without limit": ("leave it out", lambda client: client.lock("a").acquire(timeout=-1)),
    "without waiting": ("try_acquire()", lambda client: client.lock("a").acquire(False)),
}


@pytest.mark.parametrize("mistake", MISTAKES)
def test_common_mistakes_get_specific_advice(client: fencelock.Client, mistake: str) -> None:
    advice, call = MISTAKES[mistake]
    with pytest.raises(fencelock.InvalidArgumentError, match=re.escape(advice)):
        call(client)


def test_aio_is_imported_at_its_first_use() -> None:
    code = """
import sys, fencelock
assert "asyncio" not in sys.modules
print(fencelock.aio.connect.__module__)
for where, name in ((fencelock, "nonsense"), (fencelock.aio, "DistributedLock")):
    try:
        getattr(where, name)
    except AttributeError as error:
        print(error)
"""
    lines = subprocess.check_output([sys.executable, "-c", code], text=True).splitlines()
    assert lines[0] == "fencelock.aio.client"
    assert "nonsense" in lines[1]
    assert "async with client.lock" in lines[2]


async def enter(manager: Any) -> None:
    async with manager:
        pass


def test_the_wrong_kind_of_with_is_explained(
    client: fencelock.Client, run: Callable[[Any], None], url: str
) -> None:
    with client.lock("a") as lease:
        for blocking in (client, client.lock("a"), DistributedLock("a"), lease):
            not_for_loops: Any = blocking
            assert not isinstance(not_for_loops, AbstractAsyncContextManager)
            with pytest.raises(AttributeError, match=r"fencelock\.aio"):
                run(enter(not_for_loops))

    async def main() -> None:
        connecting = fencelock.aio.connect(url)
        async with connecting as own, own.lock("a") as lease:
            for awaited in (connecting, own, own.lock("a"), lease):
                not_for_threads: Any = awaited
                assert not isinstance(not_for_threads, AbstractContextManager)
                with pytest.raises(AttributeError, match="is for `async with`"), not_for_threads:
                    pass

    run(main())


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
