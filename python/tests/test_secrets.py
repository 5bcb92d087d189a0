"""Passwords and owner tokens appear in no `repr`, error or log record."""

import logging
import pickle
import traceback
from collections.abc import Callable
from typing import Any

import pytest
import redis

import fencelock
import fencelock.redis
from conftest import Server, eventually

CANARY = "canary-pa55word"


def test_nothing_shows_password_or_token(
    request: pytest.FixtureRequest, caplog: pytest.LogCaptureFixture, name: str
) -> None:
    server = Server("--requirepass", CANARY)
    request.addfinalizer(server.stop)
    caplog.set_level(logging.DEBUG)
    url = f"redis://:{CANARY}@127.0.0.1:{server.port}/0"
    shown: list[object] = []

    def failing(call: Callable[[], object]) -> None:
        with pytest.raises(fencelock.FencelockError) as caught:
            call()
        shown.extend(traceback.format_exception(caught.value))
        shown.append(pickle.dumps(caught.value))

    raw = redis.Redis(port=server.port, password=CANARY)
    client = fencelock.connect(url)
    lock = client.lock(name, ttl=600)
    own = fencelock.DistributedLock(name, url=url, blocking_timeout=0)
    lease = lock.acquire()
    token = raw.get(name)
    assert isinstance(token, bytes)
    shown += [client, lock, lease, own, client.inspect(name), client.server]
    failing(own.acquire)
    failing(lambda: fencelock.connect(url.replace(CANARY, CANARY + "-wrong")))
    for bad in (f"{url}?x=1", f"redis://:{CANARY}@@h", f"redis://:{CANARY}@h/x", f"x://{CANARY}"):
        failing(lambda bad=bad: fencelock.connect(bad))  # type: ignore[misc]
    raw.delete(name)
    failing(lease.renew)
    failing(lease.check)
    lease = lock.acquire()
    server.kill()
    failing(lease.release)
    failing(lambda: fencelock.connect(url))
    failing(client.lock(name, ttl=1).try_acquire)
    client.close()

    eventually(lambda: len(caplog.records) > 1, "the log")
    shown += [record.getMessage() for record in caplog.records]
    shown += [vars(record) for record in caplog.records]
    text = " ".join(f"{thing!r} {thing}" for thing in shown)
    assert name in text
    assert CANARY not in text
    assert token.decode() not in text
    assert token.decode().removeprefix("fl1-") not in text


@pytest.mark.parametrize(
    "text",
    [
        f"127.0.0.1:1,password={CANARY},ssl=True",
        f"rediss://127.0.0.1:1,password={CANARY},ssl=True",
        f"Server=127.0.0.1;Password={CANARY}",
        f"host=127.0.0.1 password={CANARY}",
        f"redis:/:{CANARY}@127.0.0.1:1",
        f"redis//:{CANARY}@127.0.0.1:1",
    ],
)
def test_a_connection_string_is_refused_without_its_password(text: str) -> None:
    as_host = redis.Redis(host=text, port=1)
    for create in (
        lambda: fencelock.connect(text, lazy=True),
        lambda: fencelock.DistributedLock("a", text),
        lambda: fencelock.connect(as_host, lazy=True),
        lambda: fencelock.DistributedLock("a", as_host),
        lambda: fencelock.redis.Lock(as_host, "a"),
    ):
        with pytest.raises(fencelock.InvalidArgumentError) as caught:
            create()
        assert CANARY not in "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize(
    "text",
    [
        f"redis://:{CANARY}@127.0.0.1:1/0",
        f"postgres:/ann:a@b/{CANARY}@127.0.0.1:1",
        f"127.0.0.1:1,password={CANARY},ssl=True",
        f"Server=127.0.0.1;Pwd={CANARY}",
        f"host=127.0.0.1 password='a {CANARY}'",
    ],
)
def test_a_misplaced_connection_string_is_shown_without_its_password(
    text: Any, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    with fencelock.connect("memory:") as client:
        lock = client.lock(text, label=text, ttl=600)
        lease = lock.acquire()
        shown: list[object] = [lock, lease, client.lock_all([lock]), client.inspect(text)]
        shown.append(fencelock.DistributedLock(text, client=client))
        for fail in (
            lambda: lock.acquire(0),
            lambda: bool(lock),
            lambda: bool(client.election(text)),
            lambda: client.lock("a", ttl=text),
            lambda: client.lock("a", renew=text * 9),
            lambda: client.lock_all(text),
            lambda: fencelock.connect("memory:", connect_timeout=text),
            lambda: fencelock.connect("rediss://127.0.0.1:1", lazy=True, tls_ca=text),
            lambda: lease.renew() if client.force_release(text) else None,
        ):
            with pytest.raises((fencelock.FencelockError, TypeError)) as caught:
                fail()
            shown += [caught.value, *traceback.format_exception(caught.value)]
        eventually(lambda: caplog.records, "the log")
    shown += [vars(record) for record in caplog.records]
    assert not [one for one in shown if CANARY in f"{one!r} {one}"]
    assert "127.0.0.1" in repr(lock)


@pytest.mark.parametrize("name", ["user:ann@example.com", "https://example.com:8443/ann"])
def test_a_name_without_a_password_is_shown(name: str) -> None:
    with fencelock.connect("memory:") as client:
        assert name in repr(client.lock(name))


def test_wrong_password_is_denied(request: pytest.FixtureRequest) -> None:
    server = Server("--requirepass", CANARY)
    request.addfinalizer(server.stop)
    for url in (server.url, f"redis://:wrong@127.0.0.1:{server.port}"):
        with pytest.raises(fencelock.DeniedError) as caught:
            fencelock.connect(url)
        assert not caught.value.retryable
