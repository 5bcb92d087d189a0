"""The decorators with Django's views, and with the transactions of Django and SQLAlchemy."""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import celery
import pytest
import redis
import sqlalchemy
from asgiref.sync import SyncToAsync, async_to_sync, sync_to_async
from django.core.handlers.base import BaseHandler
from django.db import connection, transaction
from django.db.models.query import QuerySet, RawQuerySet
from django.http import FileResponse, HttpResponse, StreamingHttpResponse
from django.test import RequestFactory, TestCase
from django.utils.decorators import method_decorator
from django.utils.functional import SimpleLazyObject
from django.views import View
from sqlalchemy.orm import Session

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, eventually
from django_project import INSERT, is_taken, lose, pay, pay_with_lease, read, roll_back
from django_project import committed as committed
from django_project import database as database
from fencelock.celery import LockedTask

pytestmark = [pytest.mark.file, pytest.mark.unix("Celery does not support Windows")]

Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]


@pytest.fixture(params=["locked", "lock", "LockedTask"])
def locked(request: pytest.FixtureRequest, client: fencelock.Client) -> Decorator:
    """Each decorator, for the lock `a`."""
    app = celery.Celery(broker="memory://", set_as_current=False)
    decorators: dict[str, Decorator] = {
        "locked": client.locked("a", ttl=600),
        "lock": client.lock("a", ttl=600),
        "LockedTask": app.task(base=LockedTask, lock_name="a", lock_client=client, shared=False),
    }
    return decorators[request.param]


def losing_job(client: fencelock.Client) -> Callable[[fencelock.Lease], None]:
    """Returns a job for `once` that writes, and then loses its lease."""

    def job(lease: fencelock.Lease) -> None:
        pay()
        lose(client, lease.name)

    return job


@pytest.mark.parametrize("order", ["lock first", "transaction first"])
def test_django_does_not_commit_after_a_loss(
    client: fencelock.Client, locked: Decorator, committed: Callable[[], int], order: str
) -> None:
    hooks: list[bool] = []

    def work(is_lost: bool) -> None:
        pay()
        transaction.on_commit(lambda: hooks.append(is_lost))
        if is_lost:
            lose(client)

    if order == "lock first":
        call = locked(transaction.atomic(work))
    else:
        inner = locked(work)
        call = transaction.atomic(lambda is_lost: inner(is_lost))
    with pytest.raises(fencelock.LockLostError):
        call(True)
    assert committed() == 0
    call(False)
    assert (committed(), hooks, is_taken(client)) == (1, [False], False)


def test_a_job_does_not_commit_after_a_loss(
    client: fencelock.Client, committed: Callable[[], int]
) -> None:
    with pytest.raises(fencelock.LockLostError):
        client.once("a", "tick", transaction.atomic(losing_job(client)))
    assert committed() == 0


@pytest.mark.parametrize("end", ["commit", "rollback", "close", "loss"])
def test_a_lock_outlasts_the_callers_transaction(
    client: fencelock.Client, locked: Decorator, committed: Callable[[], int], end: str
) -> None:
    call = locked(transaction.atomic(pay))
    with contextlib.ExitStack() as stack:
        if end == "loss":
            stack.enter_context(pytest.raises(fencelock.LockLostError))
        stack.enter_context(transaction.atomic())
        with transaction.atomic("other"):
            assert call() == call() == 1
        assert is_taken(client)
        if end == "rollback":
            transaction.set_rollback(True)
        elif end == "close":
            connection.close()
        elif end == "loss":
            lose(client)
    assert (committed(), is_taken(client)) == (2 if end == "commit" else 0, False)


def test_a_jobs_loss_rolls_back_the_callers_transaction(
    client: fencelock.Client, committed: Callable[[], int]
) -> None:
    lost = fencelock.LockLostError
    with pytest.raises(lost), transaction.atomic(), contextlib.suppress(lost):
        client.once("a", "1", losing_job(client))
    with transaction.atomic():
        assert client.once("a", "2", pay)
    assert committed() == 1


@pytest.mark.parametrize("later", ["with", "try_acquire", "writer", "lock_all", "close"])
def test_a_kept_lock_does_not_fail_later_code(
    url: str, committed: Callable[[], int], later: str
) -> None:
    with fencelock.connect(url) as client, transaction.atomic():
        client.locked("a", shared=later == "writer")(pay)()
        if later == "with":
            with client.lock("a"):
                pass
        elif later == "try_acquire":
            lease = client.lock("a").try_acquire()
            assert lease
            lease.release()
        elif later == "lock_all":
            with client.lock_all([client.lock("b"), client.lock("a")]):
                pass
        elif later == "writer":
            client.locked("a")(lambda: None)()
        else:
            client.close()
    assert committed() == 1


@pytest.mark.parametrize("has_work", [True, False])
def test_a_close_before_the_commit_warns_about_a_kept_lock(
    url: str, committed: Callable[[], int], caplog: pytest.LogCaptureFixture, has_work: bool
) -> None:
    def work() -> None:
        if has_work:
            pay()

    with transaction.atomic(), fencelock.connect(url) as client:
        client.locked("a", ttl=600)(work)()
    assert committed() == has_work
    assert caplog.text.count("close the client after the commit") == has_work


def test_a_kept_lock_warns_once_for_several_databases(
    url: str, committed: Callable[[], int], caplog: pytest.LogCaptureFixture
) -> None:
    def work() -> None:
        pay()
        read("other")

    with transaction.atomic("other"), transaction.atomic(), fencelock.connect(url) as client:
        client.locked("a", ttl=600)(work)()
    assert committed() == 1
    assert caplog.text.count("is released before its transaction commits") == 1


@pytest.mark.parametrize("loss", ["close in the call", "before an early release"])
def test_a_kept_lock_hides_no_loss(
    own_server: Any, committed: Callable[[], int], loss: str
) -> None:
    lost = fencelock.LockLostError
    with fencelock.connect(own_server.url) as locks, redis.Redis.from_url(own_server.url) as raw:

        def request() -> None:
            if loss == "close in the call":
                with contextlib.suppress(lost):
                    locks.locked("a")(lambda: (locks.close(), pay()))()  # type: ignore[func-returns-value]
            else:
                locks.locked("a", ttl=600)(pay)()
                raw.delete("a")
                locks.lock("a").acquire().release()

        with pytest.raises(lost), transaction.atomic():
            request()
    assert committed() == 0


@pytest.mark.parametrize(
    "work",
    [lambda: None, transaction.atomic(lambda: None), roll_back, lambda: read("other")],
    ids=["nothing", "empty savepoint", "rolled back", "other database"],
)
def test_a_call_without_open_work_keeps_no_lock(
    client: fencelock.Client, locked: Decorator, work: Callable[[], None]
) -> None:
    @locked
    def call() -> None:
        work()

    with transaction.atomic():
        client.locked("b")(pay)()
        call()
        pay()
        assert not is_taken(client)
        assert client.inspect("b").holders


@pytest.mark.parametrize(
    "how",
    ["read", "old cursor", "callproc", "copy", "debug copy", "driver", "nested", "async", "error"],
)
def test_any_work_keeps_the_lock(
    client: fencelock.Client, monkeypatch: pytest.MonkeyPatch, how: str
) -> None:
    # asgiref would leave the main thread marked as one of its own for later tests.
    monkeypatch.setattr(SyncToAsync, "threadlocal", threading.local())
    with transaction.atomic(), connection.cursor() as cursor:
        works: dict[str, Callable[[], object]] = {
            "read": read,
            "old cursor": lambda: cursor.execute(INSERT),
            # Like `callproc` and `copy`, this bypasses `execute_wrapper`.
            "driver": lambda: connection.cursor().cursor.execute(INSERT),
            # SQLite lacks these two, but the attempt counts.
            "callproc": lambda: cursor.callproc("pay"),
            "copy": lambda: hasattr(cursor, "copy"),
            # With DEBUG, PostgreSQL's cursor has a `copy` of its own, which only calls this.
            "debug copy": lambda: connection.make_debug_cursor(cursor.cursor).debug_sql("COPY"),
            "nested": client.locked("b")(pay),
            "async": async_to_sync(sync_to_async(pay)),
            "error": lambda: pay() / 0,
        }
        with contextlib.suppress(ZeroDivisionError, AttributeError):
            client.locked("a")(lambda: works[how]())()
        client.locked("a")(lambda: None)()
        assert is_taken(client)
    assert not is_taken(client)


def test_an_unevaluated_query_keeps_the_lock(client: fencelock.Client, locked: Decorator) -> None:
    results: list[object] = []

    @locked
    def call() -> object:
        return results.pop()

    def is_kept(result: object) -> bool:
        results.append(result)
        with transaction.atomic():
            call()
            return is_taken(client)

    query = QuerySet()
    assert all(map(is_kept, [query, RawQuerySet("SELECT 1"), (1, query), {"rows": query}]))
    query._result_cache = []
    assert not any(map(is_kept, [query, [SimpleLazyObject(pay)]]))


def test_an_execute_wrapper_may_outlast_the_call(client: fencelock.Client) -> None:
    def wrapper(execute: Any, *arguments: object) -> object:
        return execute(*arguments)

    with transaction.atomic(), contextlib.ExitStack() as stack:
        client.locked("a")(lambda: stack.enter_context(connection.execute_wrapper(wrapper)))()
        assert connection.execute_wrappers == [wrapper]


def test_a_savepoint_frees_only_the_locks_of_its_own_work(client: fencelock.Client) -> None:
    call = client.locked("a")(transaction.atomic(pay))
    with transaction.atomic():
        roll_back(call)
        assert not is_taken(client)
        client.locked("b")(pay)()
        savepoint = connection.savepoint()
        for _ in range(2):
            call()
            roll_back(call)
            assert is_taken(client)
            transaction.savepoint_rollback(savepoint)
            assert not is_taken(client)
        assert client.inspect("b").holders
        assert client.locked("a")(lambda: roll_back() or is_taken(client))()  # type: ignore[func-returns-value]


def test_a_loss_without_open_work_lets_the_caller_commit(
    client: fencelock.Client, committed: Callable[[], int]
) -> None:
    with transaction.atomic():
        pay()
        with pytest.raises(fencelock.LockLostError):
            client.locked("a")(lambda: lose(client))()
        with pytest.raises(fencelock.LockLostError):
            client.once("a", "1", lambda lease: lose(client, lease.name))
        with pytest.raises(fencelock.LockLostError), transaction.atomic():
            client.once("a", "2", losing_job(client))
        with transaction.atomic():
            client.locked("a")(pay)()
            lose(client)
            transaction.set_rollback(True)
    assert committed() == 1


@pytest.mark.parametrize("aliases", [["default"], ["other"], ["default", "other"]])
def test_a_lock_is_free_for_the_hooks_of_its_last_database(
    client: fencelock.Client, aliases: list[str]
) -> None:
    taken: list[bool] = []
    with transaction.atomic("other"), transaction.atomic():
        for alias in ("default", "other"):
            transaction.on_commit(lambda: taken.append(is_taken(client)), alias)
        client.locked("a")(lambda: list(map(read, aliases)))()
    assert taken == ["other" in aliases, False]


def test_a_manual_transaction_keeps_no_lock(client: fencelock.Client) -> None:
    transaction.set_autocommit(False)
    transaction.atomic(client.locked("a")(pay))()
    assert not is_taken(client)


def test_a_lock_is_not_reentrant_in_a_transaction(client: fencelock.Client) -> None:
    with transaction.atomic(), pytest.raises(fencelock.WouldDeadlockError):
        client.locked("a")(lambda: pay() + client.locked("a")(pay)())()


@pytest.mark.ci
@pytest.mark.parametrize("limit", [{"max_hold": 3}, {"ttl": 3, "renew": False}])
def test_a_limit_that_ends_after_the_call_is_a_warning(
    client: fencelock.Client,
    committed: Callable[[], int],
    caplog: pytest.LogCaptureFixture,
    limit: dict[str, Any],
) -> None:
    with transaction.atomic():
        lease = client.locked("a", **limit)(pay_with_lease)()
        eventually(lambda: not lease.is_held())
        assert client.locked("a")(pay_with_lease)().fence > lease.fence
    assert committed() == 2
    assert caplog.text.count("raise that limit") == 1


@pytest.mark.ci
def test_a_limit_that_ends_in_the_call_rolls_back(
    client: fencelock.Client, committed: Callable[[], int]
) -> None:
    @client.locked("a", max_hold=3)
    def overrun() -> None:
        lease = pay_with_lease()
        eventually(lambda: not lease.is_held())

    lost = fencelock.LockLostError
    with pytest.raises(lost), transaction.atomic(), contextlib.suppress(lost):
        overrun()
    assert committed() == 0


@pytest.mark.parametrize("limit", [{"max_hold": 300}, {"renew": False}])
def test_each_call_gets_the_full_limit_and_lets_no_waiter_in(
    client: fencelock.Client, limit: dict[str, Any]
) -> None:
    call = client.locked("a", ttl=600, **limit)(pay_with_lease)
    waiter = threading.Thread(target=lambda: client.lock("a").acquire(HANG_LIMIT).release())
    with transaction.atomic():
        lease = call()
        at_first = lease.remaining()
        waiter.start()
        eventually(lambda: client.inspect("a").waiters and lease.remaining() < at_first - 0.2)
        before = lease.remaining()
        eventually(lambda: call().remaining() > before)
        assert client.inspect("a").waiters
        assert call() is lease
    waiter.join()


def test_kept_locks_cost_later_calls_no_steps_and_no_thread(
    client: fencelock.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    def count_steps(row: int) -> int:
        steps: list[None] = []

        def trace(*_event: object) -> Any:
            steps.append(None)
            return trace

        before = sys.gettrace()
        sys.settrace(trace)
        try:
            client.locked(f"row-{row}")(transaction.atomic(pay))()
            with client.lock_all([client.lock("a"), client.lock("b")]):
                roll_back(client.locked("c")(pay))
        finally:
            sys.settrace(before)
        return len(steps)

    with monkeypatch.context() as patch, transaction.atomic():
        patch.delattr(threading.Thread, "start")
        costs = [count_steps(row) for row in range(50)]
    assert min(costs[-5:]) <= min(costs[5:10])


def test_the_sender_of_a_task_is_told_of_its_kept_lock(
    client: fencelock.Client, caplog: pytest.LogCaptureFixture
) -> None:
    app = celery.Celery(broker="memory://", set_as_current=False)
    taken: list[bool] = []
    app.send_task = lambda *_, **__: taken.append(is_taken(client))

    def send(name: str) -> None:
        pass

    task = app.task(base=LockedTask, lock_name="{name}", shared=False)(send)
    with transaction.atomic():
        client.locked("a")(lambda: (task.delay("a"), pay()))()
        task.s(name="a").delay()
        task.delay("b")
        task.delay_on_commit("a")
    assert caplog.text.count("delay_on_commit") == 2
    assert taken == [True, True, True, False]


@pytest.mark.parametrize("orm", ["django", "sqlalchemy"])
def test_a_cancelled_call_stops_only_the_transaction_that_began_in_it(
    client: fencelock.Client, url: str, database: Path, committed: Callable[[], int], orm: str
) -> None:
    engine, cancelled = sqlalchemy.create_engine(f"sqlite:///{database}"), threading.Event()

    def write(before_commit: Callable[[], object]) -> None:
        begin: Any = transaction.atomic if orm == "django" else engine.begin
        with begin() as opened:
            if orm == "django":
                pay()
            else:
                opened.execute(sqlalchemy.text(INSERT))
            before_commit()

    def serve() -> None:
        with contextlib.closing(connection):
            with contextlib.suppress(fencelock.LockLostError):
                write(lambda: (client.force_release("a"), cancelled.wait(HANG_LIMIT)))
            write(lambda: None)

    async def view() -> None:
        # The thread keeps this context for later work, as in free-threaded Python 3.14.
        context = contextvars.copy_context()
        await asyncio.get_running_loop().run_in_executor(None, context.run, serve)

    async def main() -> None:
        async with fencelock.aio.connect(url) as locks:
            with pytest.raises(fencelock.LockLostError):
                await locks.locked("a")(view)()
            cancelled.set()

    asyncio.run(main())
    engine.dispose()
    assert committed() == 1


def test_a_task_outlives_the_guard_of_its_creator(
    client: fencelock.Client, url: str, database: Path, committed: Callable[[], int]
) -> None:
    engine = sqlalchemy.create_engine(f"sqlite:///{database}")

    async def main() -> None:
        ended, workers = asyncio.Event(), []

        async def worker() -> None:
            await ended.wait()
            with engine.begin() as open_connection:
                open_connection.execute(sqlalchemy.text(INSERT))

        async def start_worker() -> None:
            workers.append(asyncio.create_task(worker()))
            client.force_release("a")
            await ended.wait()

        async with fencelock.aio.connect(url) as locks:
            with pytest.raises(fencelock.LockLostError):
                await locks.locked("a")(start_worker)()
        ended.set()
        await workers[0]

    asyncio.run(main())
    engine.dispose()
    assert committed() == 1


def test_atomic_requests_commits_under_the_lock(client: fencelock.Client) -> None:
    view = BaseHandler().make_view_atomic(client.locked("a")(pay))
    held_at_commit: list[bool] = []
    connection.ensure_connection()
    connection.connection.set_trace_callback(
        lambda sql: sql == "COMMIT" and held_at_commit.append(is_taken(client))  # type: ignore[func-returns-value]
    )
    view(None)
    assert (held_at_commit, is_taken(client)) == ([True], False)


def test_the_transaction_of_a_test_case_keeps_no_lock(client: fencelock.Client) -> None:
    blocks = TestCase._enter_atomics()
    try:
        transaction.atomic(client.locked("a")(pay))()
        assert not is_taken(client)
    finally:
        TestCase._rollback_atomics(blocks)


def test_a_release_in_the_function_is_no_loss(
    client: fencelock.Client, committed: Callable[[], int]
) -> None:
    def work() -> None:
        pay()
        fencelock.current_lease().release()

    client.locked("a")(transaction.atomic(work))()
    assert committed() == 1


@pytest.mark.parametrize("method", ["lock", "locked"])
def test_the_thread_of_a_cancelled_async_view_does_not_commit(
    client: fencelock.Client, url: str, committed: Callable[[], int], method: str
) -> None:
    cancelled = threading.Event()

    def work() -> None:
        with contextlib.closing(connection), transaction.atomic():
            pay()
            client.force_release("a")
            assert cancelled.wait(HANG_LIMIT)

    async def view() -> None:
        await asyncio.to_thread(work)

    async def main() -> None:
        async with fencelock.aio.connect(url) as locks:
            with pytest.raises(fencelock.LockLostError):
                await getattr(locks, method)("a")(view)()
            cancelled.set()

    asyncio.run(main())
    assert committed() == 0


def test_sqlalchemy_does_not_commit_after_a_loss(
    client: fencelock.Client, locked: Decorator, database: Path, committed: Callable[[], int]
) -> None:
    engine = sqlalchemy.create_engine(f"sqlite:///{database}")

    @locked
    def work(is_lost: bool) -> None:
        with Session(engine) as session:
            session.execute(sqlalchemy.text(INSERT))
            if is_lost:
                lose(client)
            session.commit()

    with pytest.raises(fencelock.LockLostError):
        work(True)
    # This call gets the same connection, which must not have the first row any more.
    work(False)
    engine.dispose()
    assert committed() == 1


def test_a_view_that_streams_a_generator_gets_one_warning(
    client: fencelock.Client, caplog: pytest.LogCaptureFixture
) -> None:
    def rows() -> Iterator[str]:
        yield "a"

    async def stream() -> AsyncIterator[str]:
        yield "a"

    def export(content: Any) -> Any:
        return StreamingHttpResponse(content())

    for index, content in enumerate((lambda: ["a"], rows, stream)):
        export.__qualname__ = f"export_{index}"
        for decorate in (client.locked("a"), client.lock("a")):
            assert decorate(export)(content).status_code == 200
            with open(os.devnull, "rb") as file:
                decorate(FileResponse)(file)
            assert caplog.text.count("take the lock in the generator") == index


@pytest.mark.parametrize("method", ["post", "dispatch"])
def test_a_class_based_view_names_its_lock(client: fencelock.Client, method: str) -> None:
    @method_decorator(client.locked("invoice-{number}"), name=method)
    class Pay(View):  # type: ignore[misc]
        def post(self, request: object, number: int) -> Any:
            return HttpResponse(fencelock.current_lease().name)

    assert Pay.as_view()(RequestFactory().post("/"), number=17).content == b"invoice-17"


def test_a_loss_that_only_the_server_knows_of_rolls_the_caller_back(
    own_server: Any, committed: Callable[[], int]
) -> None:
    with fencelock.connect(own_server.url) as locks, redis.Redis.from_url(own_server.url) as raw:
        work = locks.locked("a", ttl=600)(lambda: (pay(), raw.delete("a")))
        with pytest.raises(fencelock.LockLostError), transaction.atomic():
            work()
    assert committed() == 0
