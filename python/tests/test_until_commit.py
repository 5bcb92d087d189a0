"""The option `until_commit` of `Client.locked` and `LockedTask`."""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

import celery
import pytest
import redis
import sqlalchemy
from django.db import connection, transaction
from django.test import TestCase
from sqlalchemy.orm import Session

import fencelock
import fencelock.aio
from conftest import eventually
from django_project import INSERT, is_taken, pay, roll_back
from django_project import committed as committed
from django_project import database as database
from fencelock._scopes import _stalled_waits
from fencelock.celery import LockedTask

pytestmark = pytest.mark.unix("Celery does not support Windows")

Call = Callable[..., Any]


@pytest.fixture(params=["locked", "LockedTask"])
def call(request: pytest.FixtureRequest, client: fencelock.Client) -> Call:
    """Calls `work(lease)` under the lock `a`, by each decorator."""
    app = celery.Celery(broker="memory://", set_as_current=False)

    def call(work: Call = lambda lease: lease, until_commit: Any = True) -> Any:
        if request.param == "locked":
            decorate = client.locked("a", ttl=600, until_commit=until_commit)
            return decorate(lambda: work(fencelock.current_lease()))()

        def run(task: LockedTask) -> object:
            return work(task.lease)

        options = {"lock_name": "a", "lock_client": client, "lock_ttl": 600, "when_locked": "wait"}
        options |= {"name": str(len(app.tasks)), "until_commit": until_commit}
        return app.task(base=LockedTask, bind=True, shared=False, **options)(run)()

    return call


@pytest.mark.parametrize("end", ["commit", "rollback", "close"])
def test_the_lock_lasts_until_the_last_open_transaction_ends(
    client: fencelock.Client, call: Call, end: str
) -> None:
    with transaction.atomic():
        with transaction.atomic("other"):
            roll_back(call)
        assert is_taken(client)
        roll_back(lambda: call(pay))
        assert call() is call(until_commit=None)
        if end == "close":
            connection.close()
        elif end == "rollback":
            transaction.set_rollback(True)
    assert not is_taken(client)


def test_without_a_transaction_the_lock_ends_with_the_function(
    call: Call, committed: Callable[[], int]
) -> None:
    assert not call().is_held()
    assert call(transaction.atomic(pay)) == committed()
    blocks = TestCase._enter_atomics()
    try:
        assert not call().is_held()
    finally:
        TestCase._rollback_atomics(blocks)


def test_false_ends_only_its_own_hold(client: fencelock.Client, call: Call) -> None:
    with transaction.atomic():
        call(pay, False)
        assert not is_taken(client)
        kept = call()
        call(pay, False)
        assert kept.is_held()
    assert not is_taken(client)


@pytest.mark.parametrize("order", ["lock first", "transaction first"])
@pytest.mark.parametrize("end", ["release", "close", "unnoticed"])
def test_any_earlier_end_rolls_back(
    client: fencelock.Client,
    raw: redis.Redis,
    call: Call,
    committed: Callable[[], int],
    end: str,
    order: str,
) -> None:
    @transaction.atomic  # type: ignore[untyped-decorator]
    def work(lease: fencelock.Lease | None = None) -> None:
        ends = {"release": (lease or call()).release, "close": client.close}
        pay()
        ends[end]() if end in ends else raw.delete("a")

    with pytest.raises(fencelock.LockLostError):
        call(work) if order == "lock first" else work()
    assert committed() == 0


def test_a_writer_does_not_end_a_readers_lease(client: fencelock.Client) -> None:
    with transaction.atomic():
        client.locked("a", shared=True, until_commit=True)(pay)()
        assert client.lock("a").try_acquire() is None
        with pytest.raises(fencelock.WouldDeadlockError, match="without shared"):
            client.locked("a")(pay)()


def test_a_stalled_wait_fails_and_leaves_the_queue(
    client: fencelock.Client, call: Call, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_stalled_waits, "STALL_TIME", 0.01)
    inner_wait = transaction.atomic(lambda _: client.lock("b").acquire())
    for name, view in (("a", transaction.atomic(call)), ("b", lambda: call(inner_wait))):
        holder = client.lock(name).acquire()
        with pytest.raises(fencelock.WouldDeadlockError, match="same holder"):
            view()
        eventually(lambda: not client.inspect("a").waiters + client.inspect("b").waiters)
        holder.release()


def test_a_transaction_that_cannot_keep_the_lock_is_refused(
    client: fencelock.Client, call: Call, database: Path, committed: Callable[[], int]
) -> None:
    def refused(text: str) -> Any:
        return pytest.raises(fencelock.UnsupportedError, match=text)

    with refused("left open"), contextlib.ExitStack() as stack:
        call(lambda _: pay(stack.enter_context(transaction.atomic())))
    engine, insert = sqlalchemy.create_engine(f"sqlite:///{database}"), sqlalchemy.text(INSERT)
    with refused("SQLAlchemy"), Session(engine) as session, session.begin():
        call(pay)
    with refused("SQLAlchemy"), engine.connect() as opened:
        call(lambda _: opened.execute(insert))
    with Session(engine) as session:
        call(lambda _: (session.execute(insert), session.commit()))  # type: ignore[func-returns-value]
    engine.dispose()
    transaction.set_autocommit(False)
    for view in (call, transaction.atomic(call)):
        with refused("autocommit off"):
            view()
    assert (committed(), is_taken(client)) == (1, False)


def test_other_uses_are_refused(
    client: fencelock.Client, call: Call, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def view() -> None:
        call()

    with pytest.raises(fencelock.UnsupportedError, match="sync_to_async"):
        asyncio.run(view())
    locks = fencelock.aio.connect("memory:", lazy=True)
    locks.locked("a", until_commit=False)
    with pytest.raises(fencelock.UnsupportedError, match="sync_to_async"):
        locks.locked("a", until_commit=True)
    with pytest.raises(TypeError, match="generator"):
        client.locked("a", until_commit=True)(lambda: (yield))
    with pytest.raises(fencelock.InvalidArgumentError, match="True or False"):
        call(until_commit="yes")
    with pytest.raises(fencelock.InvalidArgumentError, match="LockedTask"):
        client.lock("a", until_commit=True)  # type: ignore[arg-type]
    monkeypatch.delitem(sys.modules, "django.conf")
    with pytest.raises(fencelock.UnsupportedError, match="without Django"):
        call()
