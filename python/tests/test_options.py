import asyncio
import inspect
import math
import os
import socket
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from typing import Any

import pytest

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT

BAD_TIMES = [-1, -0.001, timedelta(seconds=-1), math.nan, math.inf, True, "5", Decimal(5), 10**400]


@pytest.mark.parametrize("time", BAD_TIMES, ids=repr)
def test_bad_durations_are_refused(client: fencelock.Client, name: str, time: Any) -> None:
    for call in (
        lambda: client.lock(name, ttl=time),
        lambda: client.lock(name, max_hold=time),
        lambda: client.lock(name, linger=time),
        lambda: client.lock(name).acquire(timeout=time),
        lambda: fencelock.connect(connect_timeout=time),
        lambda: fencelock.connect(response_timeout=time),
        lambda: fencelock.DistributedLock(name, ttl=time),
        lambda: fencelock.DistributedLock(name, blocking_timeout=time),
    ):
        with pytest.raises(fencelock.InvalidArgumentError):
            call()
    assert not client.inspect(name).holders


@pytest.mark.parametrize("time", [600, 600.0, timedelta(seconds=600)], ids=repr)
def test_durations_are_seconds_or_timedelta(
    client: fencelock.Client, name: str, time: fencelock.Duration
) -> None:
    lock = client.lock(name, ttl=time)
    assert lock.ttl == 600.0
    with lock.acquire(timeout=time) as lease:
        assert 600 - HANG_LIMIT < lease.remaining() < 600


def test_a_lock_shows_the_default_ttl_of_its_backend(client: fencelock.Client) -> None:
    assert client.lock("a").ttl == 10
    assert inspect.signature(client.lock).parameters["ttl"].default == 10
    # A lazy client sends nothing, so the API server need not listen.
    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        url = f"kubernetes+http://127.0.0.1:{unused.getsockname()[1]}/shop"
        with fencelock.connect(url, lazy=True) as in_cluster:
            assert in_cluster.lock("a").ttl == 30
            assert in_cluster.lock("a", ttl=10.0).ttl == 10


def test_a_huge_timeout_is_accepted(client: fencelock.Client, name: str) -> None:
    client.lock(name).acquire(timeout=1e300).release()


@pytest.mark.parametrize(
    "options",
    [
        {"ttl": 0},
        {"ttl": 0.049},
        {"ttl": 3601},
        {"ttl": 86401, "renew": False},
        {"max_hold": 0},
        {"linger": 5},
        {"linger": 0.02, "shared": True},
        {"label": "x" * 129},
        {"label": b"x"},
        {"min_replicas": -1},
        {"min_replicas": True},
        {"label": "\ud800"},
        {"on_lost": 7},
        pytest.param({"on_lost": asyncio.sleep}, id="on_lost is a coroutine function"),
    ],
    ids=repr,
)
def test_bad_options_are_refused_at_once(
    client: fencelock.Client, name: str, options: dict[str, Any]
) -> None:
    with pytest.raises(fencelock.InvalidArgumentError):
        client.lock(name, **options)


@pytest.mark.parametrize("bad", ["", "x" * 513, "a:fl:q", b"a", 7, None, "\ud800"], ids=repr)
def test_bad_names_are_refused_at_once(client: fencelock.Client, bad: Any) -> None:
    for call in (client.lock, client.inspect, fencelock.DistributedLock):
        with pytest.raises(fencelock.InvalidArgumentError):
            call(bad)


@pytest.mark.parametrize(
    "name", ["a b\n", "schlo\u00df", "\U0001f512", "a\x00b", "{tag}:1"], ids=repr
)
def test_names_are_any_text(client: fencelock.Client, name: str) -> None:
    with client.lock(name) as lease:
        assert lease.name == name
        assert client.inspect(name).holders


def test_forgotten_await_is_explained(url: str) -> None:
    connecting: Any = fencelock.aio.connect(url)
    with pytest.raises(AttributeError, match="await it"):
        connecting.lock("a")
    connecting.close()


@pytest.mark.parametrize(
    "bad", ["", "localhost", "redis://h?timeout=3", "http://h", b"redis://h", 7]
)
def test_bad_urls_are_refused(bad: Any) -> None:
    with pytest.raises(fencelock.InvalidArgumentError):
        fencelock.connect(bad)


def test_an_option_that_the_backend_lacks_is_unsupported() -> None:
    with fencelock.connect("memory:") as client, pytest.raises(fencelock.UnsupportedError):
        client.lock("a", min_replicas=1).acquire()


def test_without_a_url_the_variable_is_used(
    url: str, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    with fencelock.connect() as client:
        # Windows shows the path of a file with its own separators.
        assert client.server.replace(os.sep, "/") == url.replace(os.sep, "/")
        client.lock(name).acquire().release()
    monkeypatch.delenv("FENCELOCK_URL")
    with pytest.raises(fencelock.InvalidArgumentError, match="FENCELOCK_URL"):
        fencelock.connect()


def test_prefixes_separate_locks(client: fencelock.Client, url: str, name: str) -> None:
    with fencelock.connect(url, prefix="p:") as other, client.lock(name), other.lock(name) as mine:
        assert mine.name == name
        assert client.inspect(f"p:{name}").holders
    with pytest.raises(fencelock.InvalidArgumentError):
        fencelock.connect(f"{url}?prefix=q%3A", prefix="p:")


@pytest.mark.parametrize(
    "bad", ["x" * 10_000_000, 10**6000, [7] * 1_000_000], ids=["text", "number", "list"]
)
def test_an_error_shortens_the_rejected_value(bad: Any) -> None:
    with fencelock.connect("memory:") as client:
        refusals: list[Callable[[], object]] = [
            lambda: client.lock("a", ttl=bad),
            lambda: client.lock("a", renew=bad),
            lambda: client.lock("a", slots=bad),
            lambda: client.lock("a").acquire(timeout=bad),
            lambda: client.lock("x" * 10_000_000),
        ]
        for refused in refusals:
            with pytest.raises(fencelock.InvalidArgumentError) as caught:
                refused()
            assert len(str(caught.value)) < 2000


@pytest.mark.parametrize(
    ("option", "valid", "invalid"),
    [("ttl", 1, True), ("ttl", 5, Decimal(5)), ("ttl", 5, [5]), ("renew", True, 1)],
    ids=repr,
)
def test_an_option_is_refused_even_after_an_equal_valid_one(
    client: fencelock.Client, name: str, option: str, valid: Any, invalid: Any
) -> None:
    client.lock(name, **{option: valid})
    with pytest.raises(fencelock.InvalidArgumentError, match=option):
        client.lock(name, **{option: invalid})
