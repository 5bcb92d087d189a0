"""Django's transactions and views, and the check of a decorator's lease before a commit.

conformance/transactions has the programs that all frameworks share.
"""

import asyncio
import contextlib
import contextvars
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import celery
import pytest
import redis
import sqlalchemy
from asgiref.sync import SyncToAsync, async_to_sync, sync_to_async
from django.core.handlers.base import BaseHandler
from django.db import IntegrityError, connection, connections, models, transaction
from django.http import HttpResponse
from django.test import RequestFactory, TestCase
from django.utils.decorators import method_decorator
from django.views import View
from sqlalchemy.orm import Session

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Program, Server, eventually
from django_project import INSERT, is_taken, lose, pay, read, roll_back
from django_project import committed as committed
from django_project import database as database
from fencelock._transactions import _kept
from fencelock.celery import LockedTask
from fencelock.filelock import FileLock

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


def test_concurrent_coroutines_share_their_transactions_lease(
    client: fencelock.Client, url: str, committed: Callable[[], int]
) -> None:
    locks, fences = fencelock.aio.connect(url, lazy=True), []

    async def step() -> None:
        async with locks.lock("a").acquire(HANG_LIMIT) as lease:
            fences.append(lease.fence)
            await sync_to_async(pay)()
            assert len(fences) == len(ended) + 1
            ended.append(None)

    async def run_all() -> None:
        await asyncio.gather(step(), step(), step())

    ended: list[None] = []
    with transaction.atomic():
        async_to_sync(run_all)()
        assert is_taken(client)
    eventually(lambda: not is_taken(client))
    asyncio.run(locks.close())
    assert (committed(), len(set(fences))) == (3, 1)


def test_a_lock_is_not_reentrant_in_a_transaction(client: fencelock.Client) -> None:
    with transaction.atomic(), pytest.raises(fencelock.WouldDeadlockError):
        client.locked("a")(lambda: pay() + client.locked("a")(pay)())()


def test_kept_locks_cost_later_calls_no_steps(client: fencelock.Client) -> None:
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

    with transaction.atomic():
        costs = [count_steps(row) for row in range(50)]
    assert min(costs[-5:]) <= min(costs[5:10])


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
        # The thread keeps this context for later work, as in free-threaded Python.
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


def test_a_lock_is_free_for_the_hooks_of_the_last_database(client: fencelock.Client) -> None:
    taken: list[bool] = []
    with transaction.atomic("other"), transaction.atomic():
        for alias in ("default", "other"):
            transaction.on_commit(lambda: taken.append(is_taken(client)), alias)
        with client.lock("a"):
            read("other")
            read()
    assert taken == [True, False]


USES: dict[str, Callable[[Any], object]] = {
    "query": lambda _cursor: read(),
    "driver's connection": lambda _cursor: connection.connection.execute(INSERT),
    "driver's cursor": lambda cursor: cursor.fetchall(),
}


@pytest.mark.parametrize("use", USES)
def test_only_the_database_that_is_used_under_a_lock_keeps_it(
    client: fencelock.Client, use: str
) -> None:
    with transaction.atomic("other"):
        read("other")
        with transaction.atomic(), connection.cursor() as cursor:
            pay()
            with client.lock("a"):
                pass
            assert not is_taken(client)
            with client.lock("a"):
                USES[use](cursor)
            assert is_taken(client)
        assert not is_taken(client)


DRIVER: dict[str, Callable[[], Any]] = {
    "connection": lambda: connection.connection,
    "cursor": lambda: connection.cursor().cursor,
    "cursor's connection": lambda: connection.cursor().connection,
}


@pytest.mark.parametrize("way", DRIVER)
def test_a_driver_that_the_program_has_kept_counts_under_later_locks(
    client: fencelock.Client, way: str
) -> None:
    read()
    driver = DRIVER[way]()
    for _ in range(2):
        with transaction.atomic():
            with client.lock("a"):
                driver.execute(INSERT)
            assert is_taken(client)


@pytest.mark.parametrize("is_debug", [False, True])
def test_djangos_own_use_of_the_driver_keeps_no_lock(
    client: fencelock.Client, monkeypatch: pytest.MonkeyPatch, is_debug: bool
) -> None:
    connection.connection  # noqa: B018
    connection.close()
    monkeypatch.setattr(connections["default"], "force_debug_cursor", is_debug)

    def work() -> None:
        with transaction.atomic(), connection.cursor() as cursor:
            transaction.atomic(pay)()
            cursor.execute("SELECT %s", [1])
            assert list(cursor) == [(1,)]
            client.lock("a").acquire().release()
            assert not is_taken(client)

    roll_back()
    connection.close_if_unusable_or_obsolete()
    connection.ensure_connection()
    assert connection.ops.bulk_batch_size([models.IntegerField()], []) > 0
    with transaction.atomic():
        transaction.on_commit(work)
    work()


def test_another_thread_releases_a_lock_into_its_holders_transaction(
    client: fencelock.Client,
) -> None:
    with transaction.atomic(), ThreadPoolExecutor(1) as pool:
        lease = client.lock("a").acquire()
        pay()
        pool.submit(lease.release).result()
        assert is_taken(client)
    assert not is_taken(client)


@pytest.fixture
def twin() -> Iterator[None]:
    """Adds the alias `twin`, which names the default database."""
    connections["twin"] = connection.copy("twin")
    yield
    connections["twin"].close()
    del connections["twin"]


@pytest.mark.usefixtures("twin")
@pytest.mark.parametrize("reader", ["alias", "alias in a transaction", "thread", "pool"])
def test_another_connection_does_not_read_under_a_lent_lease(
    client: fencelock.Client, reader: str
) -> None:
    def try_read(alias: str) -> None:
        try:
            read(alias)
        except fencelock.WouldDeadlockError as error:
            errors.append(error.lock)
        finally:
            if alias == "default":
                connection.close()

    def work() -> None:
        read("other")
        if reader == "thread":
            (thread := threading.Thread(target=try_read, args=["default"])).start()
            thread.join()
        elif reader == "pool":
            pool.submit(try_read, "default").result()
        else:
            try_read("twin")

    errors: list[str | None] = []
    outer = transaction.atomic("twin" if reader == "alias in a transaction" else "other")
    with ThreadPoolExecutor(1) as pool, outer, transaction.atomic():
        # Until the transaction has written, other connections miss nothing.
        for step in (read, read, pay):
            with client.lock("a"):
                work()
                step()
        work()
        assert not errors
        with client.lock("a"):
            work()
        work()
    assert errors == ["a"]


@pytest.mark.usefixtures("twin")
def test_a_second_alias_logs_under_a_lent_lease(client: fencelock.Client) -> None:
    connections["twin"].cursor().execute("CREATE TEMP TABLE log (id)")
    with transaction.atomic():
        for _ in range(2):
            with client.lock("a"), transaction.atomic("twin"):
                pay()
                connections["twin"].cursor().execute("INSERT INTO log VALUES (1)")


def pretend(sql: str) -> None:
    """Shows the hooks a statement that SQLite lacks."""
    with connection.execute_wrapper(lambda *_arguments: None):
        connection.cursor().execute(sql)


@pytest.mark.parametrize(
    ("sql", "is_read_only"),
    [
        ("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY", True),
        ("SET LOCAL transaction_read_only = on", True),
        ("set transaction_read_only to 'true'", True),
        ("SET LOCAL lock_timeout = 5; SET LOCAL TRANSACTION READ ONLY", True),
        ("SELECT set_config('transaction_read_only', 'on', true)", True),
        ("/* report */ BEGIN READ ONLY", True),
        ("PRAGMA query_only = 1", True),
        ("SET LOCAL transaction_read_only = off", False),
        ("SET LOCAL transaction_read_only = %s", False),
        ("SET TRANSACTION READ ONLY; SET TRANSACTION READ WRITE", False),
        ("SET TRANSACTION ISOLATION LEVEL READ COMMITTED", False),
        ("SET SESSION CHARACTERISTICS AS TRANSACTION READ ONLY", False),
        ("SET default_transaction_read_only = on", False),
    ],
)
def test_a_read_only_transaction_keeps_no_lock(
    client: fencelock.Client, sql: str, is_read_only: bool
) -> None:
    with transaction.atomic():
        pretend(sql)
        with client.lock("a"):
            read()
            pretend("CALL report()")
        assert is_taken(client) != is_read_only


def test_a_read_only_savepoint_leaves_its_transaction_able_to_write(
    client: fencelock.Client,
) -> None:
    with transaction.atomic():
        with transaction.atomic():
            pretend("SET TRANSACTION READ ONLY")
        with client.lock("a"):
            read()
        assert is_taken(client)


@pytest.mark.parametrize("inner", ["savepoint", "no savepoint", "none"])
def test_a_lock_covers_the_hooks_of_a_transaction_that_began_under_it(
    client: fencelock.Client, inner: str
) -> None:
    def note() -> None:
        taken.append(is_taken(client))

    def lock_again() -> None:
        client.lock("a").acquire(0).release()
        note()

    taken: list[bool] = []
    with transaction.atomic():
        for hook in (note, lock_again):
            with client.lock("a"), contextlib.ExitStack() as stack:
                if inner != "none":
                    stack.enter_context(transaction.atomic(savepoint=inner == "savepoint"))
                pay()
                transaction.on_commit(hook)
        transaction.on_commit(note)
    assert taken == [inner != "none", inner != "none", False]


@pytest.mark.parametrize("closes", [False, True])
def test_a_read_only_transaction_keeps_a_lock_only_for_its_hooks(
    client: fencelock.Client, url: str, closes: bool
) -> None:
    taken: list[bool] = []
    with fencelock.connect(url) as own:
        with transaction.atomic():
            pretend("SET TRANSACTION READ ONLY")
            with own.lock("a"), transaction.atomic():
                transaction.on_commit(lambda: taken.append(is_taken(client)))
            own.lock("a").acquire(0).release()
            with own.lock("b"), transaction.atomic():
                read()
            assert not client.inspect("b").holders
            transaction.on_commit(lambda: taken.append(is_taken(client)))
            if closes:
                own.close()
        assert taken == [True, False]


@pytest.mark.parametrize("end", ["rollback", "failing hook", "close of the client"])
def test_a_lock_that_covers_hooks_always_ends(client: fencelock.Client, url: str, end: str) -> None:
    def hook() -> None:
        taken.append(is_taken(client))
        if end == "failing hook":
            raise KeyError

    taken: list[bool] = []
    with fencelock.connect(url) as own:
        with contextlib.suppress(KeyError), transaction.atomic():
            with own.lock("a"), transaction.atomic():
                transaction.on_commit(hook)
            transaction.set_rollback(end == "rollback")
            if end == "close of the client":
                own.close()
        assert (taken, is_taken(client)) == ([] if end == "rollback" else [True], False)


@pytest.mark.parametrize("mode", ["READ WRITE", "READ ONLY"])
def test_a_job_whose_hook_is_rolled_back_runs_again(client: fencelock.Client, mode: str) -> None:
    with transaction.atomic():
        pretend(f"SET TRANSACTION {mode}")
        assert client.once("a", "1", lambda: transaction.on_commit(read))
        transaction.set_rollback(True)
    assert client.once("a", "1", read)


@pytest.mark.parametrize("rolled_back", [None, "default", "other"])
def test_a_job_is_done_once_each_database_has_committed(
    client: fencelock.Client, rolled_back: str | None
) -> None:
    with transaction.atomic("other"), transaction.atomic():
        assert client.once("a", "1", lambda: (pay(), read("other")))
        if rolled_back:
            transaction.set_rollback(True, rolled_back)
    assert client.once("a", "1", pay) == bool(rolled_back)


@pytest.mark.parametrize("end", ["commit", "rollback", "autocommit"])
def test_a_manual_transaction_counts_from_its_first_write(
    client: fencelock.Client, committed: Callable[[], int], end: str
) -> None:
    transaction.set_autocommit(False)
    with client.lock("a"):
        read()
    assert not is_taken(client)
    with client.lock("a"):
        assert client.once("job", "1", pay)
    assert is_taken(client)
    if end == "autocommit":
        transaction.set_autocommit(True)
    else:
        getattr(transaction, end)()
    assert (committed(), is_taken(client)) == (end != "rollback", False)
    assert client.once("job", "1", read) == (end == "rollback")


@pytest.mark.parametrize("has_earlier_job", [False, True])
def test_a_rollback_to_a_raw_savepoint_drops_only_its_jobs(
    client: fencelock.Client, has_earlier_job: bool
) -> None:
    with transaction.atomic():
        if has_earlier_job:
            client.once("job", "before", pay)
        sid = transaction.savepoint_create()
        client.once("job", "inside", pay)
        transaction.savepoint_rollback(sid)
        client.once("job", "after", pay)
    runs = [client.once("job", tick, pay) for tick in ("before", "inside", "after")]
    assert runs == [not has_earlier_job, True, False]


def test_a_failed_commit_frees_the_lock_and_leaves_the_job_to_do(client: fencelock.Client) -> None:
    def job() -> None:
        connection.cursor().execute("INSERT INTO child (id) VALUES (7)")

    connection.cursor().execute(
        "CREATE TEMP TABLE child (id PRIMARY KEY, parent DEFAULT 8 REFERENCES child DEFERRABLE "
        "INITIALLY DEFERRED)"
    )
    with pytest.raises(IntegrityError), transaction.atomic(), client.lock("a"):
        client.once("job", "1", job)
    assert not is_taken(client)
    assert client.once("job", "1", pay, timeout=0)


@pytest.mark.parametrize("until_commit", [True, None, False])
@pytest.mark.parametrize(
    "kind", ["locked", "DistributedLock", "set", "election", "once", "every", "task", "lock_for"]
)
def test_each_kind_of_lock_has_until_commit(
    client: fencelock.Client, kind: str, until_commit: Any
) -> None:
    class OwnLock(LockedTask):
        def lock_for(self, *_arguments: object) -> fencelock.Lock:
            return client.lock("a")

    option = {"until_commit": until_commit}
    task = celery.Celery(broker="memory://", set_as_current=False).task
    holds: dict[str, Callable[[], object]] = {
        "locked": lambda: client.locked("a", **option)(pay)(),
        "DistributedLock": lambda: hold(fencelock.DistributedLock("a", client=client, **option)),
        "set": lambda: hold(client.lock_all([client.lock("a", **option)])),
        "election": lambda: hold(client.election("a", **option).campaign()),
        "once": lambda: client.once("a", "1", pay, **option),
        "every": lambda: client.every("a", 600, pay, **option),
        "task": lambda: task(base=LockedTask, lock_name="a", lock_client=client, **option)(pay)(),
        "lock_for": lambda: task(base=OwnLock, **option)(pay)(),
    }
    with transaction.atomic():
        holds[kind]()
        assert bool(client.list()) == (until_commit is not False)
    assert not client.list()


def hold(lock: contextlib.AbstractContextManager[object]) -> None:
    with lock:
        pay()


def test_a_transaction_keeps_no_drop_in(client: fencelock.Client, tmp_path: Path) -> None:
    with transaction.atomic():
        with FileLock(tmp_path / "a.lock", client=client):
            assert client.list()
        assert not client.list()


def test_only_a_lock_for_rows_gets_the_default_timeout(client: fencelock.Client) -> None:
    default = _kept.default_timeout
    plain, short = client.lock("a"), client.lock("b", until_commit=False)
    assert default(plain) == default(client.lock_all([short, plain])._first) == 20
    assert default(short) is default(client.election("a")._lock) is None


def test_a_failed_set_gives_its_kept_lease_back(client: fencelock.Client) -> None:
    with client.lock("b").acquire() as other, ThreadPoolExecutor(1) as pool:

        def request() -> None:
            with contextlib.closing(connection), transaction.atomic():
                hold(client.lock("a"))
                assert client.lock_all(["a", other.name]).try_acquire() is None
                with pytest.raises(fencelock.AcquireTimeoutError, match='keeps "a"'):
                    client.lock_all(["a", other.name]).acquire(0.01)

        pool.submit(request).result()
    assert not is_taken(client)


def test_the_end_of_a_released_set_leaves_a_later_acquire_alone(client: fencelock.Client) -> None:
    with transaction.atomic(), client.lock_all(["a", "b"]) as leases:
        pay()
        leases.release()
        lease = client.lock("a").acquire()
        with pytest.raises(fencelock.NotHeldError):
            leases.release()
    assert [one.name for one in client.list()] == ["a"]
    lease.release()


def test_a_kept_lease_reports_its_loss_to_a_later_request(client: fencelock.Client) -> None:
    lost: list[fencelock.Lease] = []
    with pytest.raises(fencelock.LockLostError), transaction.atomic():
        hold(client.lock("a"))
        for _ in range(2):
            hold(client.lock("a", on_lost=lost.append))
        lose(client)
    eventually(lambda: lost)
    assert len(lost) == 1


def test_a_transaction_releases_its_locks_together(own_server: Server) -> None:
    with fencelock.connect(own_server.url) as locks, contextlib.ExitStack() as stack:
        stack.enter_context(transaction.atomic())
        for row in range(200):
            hold(locks.lock(f"row-{row}", ttl=600))
        assert len(locks.list()) == 200
        # A commit would also renew the leases.
        transaction.set_rollback(True)
        assert own_server.count_scripts(stack.close) < 20
        assert not locks.list()


def test_the_transaction_of_an_ended_thread_frees_its_lock(
    program: Callable[[str], Program],
) -> None:
    assert program(DJANGO + ABANDONED).end() == (0, "")


DJANGO = """
import fencelock, gc, os, sys, threading
import django
from django.conf import settings
from django.db import connection, transaction

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
settings.configure(DATABASES={"default": database})
django.setup()
client = fencelock.connect()
"""

ABANDONED = """
import warnings
from fencelock._transactions import _abandoned

def request():
    transaction.atomic().__enter__()
    with client.lock("a", ttl=600):
        connection.cursor().execute("SELECT 1")

warnings.simplefilter("ignore", ResourceWarning)
_abandoned.LOOK_INTERVAL = 0.05
gc.disable()
thread = threading.Thread(target=request)
thread.start()
thread.join()
client.lock("a").acquire(HANG_LIMIT / 2).release()
"""

FORKED = """
with transaction.atomic():
    read = lambda: connection.cursor().execute("SELECT 1")
    client.locked("a")(read)()
    if (child := os.fork()) == 0:
        client.locked("b")(read)()
        runs = [client.once("job", "1", read) for _ in range(2)]
        is_marked = bool(client.list("*:done"))
        print([one.name for one in client.list()], runs, is_marked, flush=True)
        os._exit(0)
    os.waitpid(child, 0)
connection.connection.close()
"""


def test_a_forked_child_is_outside_its_parents_transaction(
    program: Callable[[str], Program],
) -> None:
    assert program(DJANGO + FORKED).end() == (0, "['a'] [True, False] True\n")


def test_an_exit_inside_a_transaction_frees_its_lock(
    client: fencelock.Client, program: Callable[[str], Program]
) -> None:
    code = """
import warnings
warnings.simplefilter("ignore", ResourceWarning)
transaction.atomic().__enter__()
with client, client.lock("a", ttl=600):
    connection.cursor().execute("SELECT 1")
"""
    assert program(DJANGO + code).end() == (0, "")
    assert not is_taken(client)


@pytest.mark.parametrize("begin", ["around async_to_sync", "by sync_to_async"])
def test_a_coroutine_is_inside_the_transaction_of_its_queries(
    client: fencelock.Client, url: str, monkeypatch: pytest.MonkeyPatch, begin: str
) -> None:
    # asgiref would leave the main thread marked as one of its own for later tests.
    monkeypatch.setattr(SyncToAsync, "threadlocal", threading.local())

    async def view() -> None:
        async with fencelock.aio.connect(url) as locks, locks.lock("a"):
            await sync_to_async(pay)()
        # The synchronous API gets the same lease.
        await sync_to_async(hold)(client.lock("a"))
        assert is_taken(client)

    async def atomic_view() -> None:
        block = transaction.atomic()
        await sync_to_async(block.__enter__)()
        try:
            await view()
        finally:
            await sync_to_async(block.__exit__)(None, None, None)

    if begin == "by sync_to_async":
        async_to_sync(atomic_view)()
    else:
        transaction.atomic(async_to_sync(view))()
    assert not is_taken(client)
