"""When a transaction of SQLAlchemy counts, and who is inside it.

conformance/transactions has the programs that all frameworks share.
"""

import asyncio
import contextlib
import contextvars
import gc
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Annotated, Any

import anyio.to_thread
import pytest
from fastapi import Depends, FastAPI
from fastapi.concurrency import run_in_threadpool
from sqlalchemy import Connection, Engine, NullPool, create_engine, event, exc, select, text
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column, sessionmaker

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Program, eventually
from fencelock._frameworks._statements import is_write
from fencelock._transactions import _holds
from fencelock.fastapi import locked

pytestmark = pytest.mark.file

UPDATE = text("UPDATE account SET balance = balance + 1")


class Model(DeclarativeBase):
    pass


class Account(Model):
    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int] = mapped_column(default=0)


@pytest.fixture
def engine(tmp_path: Path) -> Iterator[Engine]:
    engine = create_engine(f"sqlite:///{tmp_path}/data")
    Model.metadata.create_all(engine)
    with Session(engine) as session, session.begin():
        session.add(Account(id=1))
    yield engine
    engine.dispose()


def is_taken(client: fencelock.Client) -> bool:
    return bool(client.inspect("a").holders)


def is_kept(client: fencelock.Client, work: Callable[[], object] = lambda: None) -> bool:
    """Does some work under the lock, and returns whether the lock is still taken."""
    with client.lock("a", ttl=600).acquire(0):
        work()
    return is_taken(client)


def in_thread(function: Callable[..., object], *args: object) -> None:
    """Calls a function in a thread that knows nothing of its caller."""
    thread = threading.Thread(target=contextvars.Context().run, args=(function, *args))
    thread.start()
    thread.join()


def balance(engine: Engine) -> int:
    with Session(engine) as session:
        return session.get_one(Account, 1).balance


WORK: dict[str, tuple[Callable[[Session], object], bool]] = {
    "nothing": (lambda session: None, False),
    "query": (lambda session: session.scalars(select(Account)).all(), False),
    "textual query": (lambda session: session.execute(text(" select 1")).all(), False),
    "savepoint": (lambda session: session.begin_nested().rollback(), False),
    "new object": (lambda session: session.add(Account()), True),
    "changed object": (lambda session: setattr(session.get(Account, 1), "balance", 5), True),
    "deleted object": (lambda session: session.delete(session.get(Account, 1)), True),
    "textual write": (lambda session: session.execute(UPDATE), True),
    "driver's write": (lambda session: session.connection().exec_driver_sql(UPDATE.text), True),
    "raw cursor": (lambda session: raw_cursor(session).execute(UPDATE.text), True),
}


def raw_cursor(session: Session) -> Any:
    return session.connection().connection.cursor()


@pytest.mark.parametrize("use", ["none", "query", "connection", "earlier cursor"])
def test_a_session_that_has_written_keeps_only_the_locks_that_it_is_used_under(
    client: fencelock.Client, engine: Engine, use: str
) -> None:
    with Session(engine) as session:
        session.execute(UPDATE)
        cursor: Any = raw_cursor(session) if use == "earlier cursor" else None
        uses: dict[str, Callable[[], object]] = {
            "none": lambda: None,
            "query": lambda: session.scalars(select(Account)).all(),
            "connection": session.connection,
            "earlier cursor": lambda: cursor.execute(UPDATE.text),
        }
        assert is_kept(client, uses[use]) == (use != "none")


@pytest.mark.parametrize("has_cursor", [False, True])
def test_a_cursor_from_before_the_transaction_counts_under_each_lock(
    client: fencelock.Client, engine: Engine, has_cursor: bool
) -> None:
    with engine.execution_options(isolation_level="SERIALIZABLE").connect() as connection:
        cursor = connection.connection.cursor() if has_cursor else None
        for _ in range(2):
            with connection.begin():
                connection.execute(UPDATE)
                assert is_kept(client, lambda: cursor and cursor.execute(UPDATE.text)) == has_cursor


def test_a_transaction_counts_whose_only_statements_are_a_kept_cursors(
    client: fencelock.Client, engine: Engine
) -> None:
    with engine.connect() as connection:
        cursor = connection.connection.cursor()
        with connection.begin():
            assert is_kept(client, lambda: cursor.execute(UPDATE.text))


SETTINGS: dict[str, Callable[[Connection], object]] = {
    "info": lambda connection: connection.info,
    "options": lambda connection: connection.execution_options(isolation_level="SERIALIZABLE"),
    "isolation": Connection.get_isolation_level,
}


@pytest.mark.parametrize("setting", SETTINGS)
def test_a_connections_settings_expose_no_driver(
    client: fencelock.Client, engine: Engine, setting: str
) -> None:
    with engine.connect() as connection:
        SETTINGS[setting](connection)
        connection.execute(UPDATE)
        assert not is_kept(client)


def test_the_driver_of_a_read_only_connection_keeps_no_lock(
    client: fencelock.Client, engine: Engine
) -> None:
    with Session(engine.execution_options(postgresql_readonly=True)) as session:
        assert not is_kept(client, lambda: raw_cursor(session).execute("SELECT 1"))


@pytest.mark.parametrize("scope", ["transaction", "savepoint", "earlier transaction"])
def test_the_driver_keeps_no_lock_after_a_statement_has_made_it_read_only(
    client: fencelock.Client, engine: Engine, scope: str
) -> None:
    with engine.connect() as connection:
        with contextlib.ExitStack() as stack:
            if scope != "transaction":
                begin = connection.begin_nested if scope == "savepoint" else connection.begin
                stack.enter_context(begin())
            event.listen(engine, "do_execute", lambda _cursor, sql, *_: sql.startswith("SET"))
            connection.execute(text("SET LOCAL transaction_read_only = on"))
        connection.execute(text("SELECT 1"))
        assert is_kept(client, lambda: connection.connection) == (scope != "transaction")


def test_a_listener_that_reads_the_connections_info_is_no_write(
    client: fencelock.Client, engine: Engine
) -> None:
    event.listen(engine, "before_cursor_execute", lambda connection, *_details: connection.info)
    with Session(engine) as session:
        assert not is_kept(client, lambda: session.get(Account, 1))


def test_a_function_commits_its_own_session_beside_its_callers(
    client: fencelock.Client, engine: Engine
) -> None:
    def work() -> None:
        with Session(engine) as own, own.begin():
            deposit(own)

    with Session(engine) as session:
        session.add(Account())
        for tick in "12":
            assert not is_kept(client, work)
            assert client.once("job", tick, work)
    assert (balance(engine), client.once("job", "1", work)) == (4, False)


@pytest.mark.parametrize("end", ["commit", "rollback", "close", "invalidate"])
@pytest.mark.parametrize("work", WORK)
def test_a_session_counts_after_a_change(
    client: fencelock.Client, engine: Engine, work: str, end: str
) -> None:
    do, counts = WORK[work]
    with Session(engine) as session:
        assert is_kept(client, lambda: do(session)) == counts
        getattr(session, end)()
        assert not is_taken(client)
        assert not is_kept(client)


@pytest.mark.parametrize(
    "sql",
    [
        "/* update */ (select 'delete; x') -- ; insert",
        "WITH a AS (SELECT 1 FOR NO KEY UPDATE) SELECT last_update FROM a FOR UPDATE",
        "SET LOCAL lock_timeout = 5; SELECT 1;",
        "RELEASE SAVEPOINT s",
    ],
)
def test_a_statement_only_reads(sql: str) -> None:
    assert not is_write(sql)


@pytest.mark.parametrize(
    "sql",
    [
        "-- select\nupdate a set b = 1",
        "WITH a AS (DELETE FROM b) SELECT 1",
        "SELECT 1; CALL pay()",
        "SELECT * INTO b FROM a",
        "select * into b from a",
    ],
)
def test_a_statement_may_write(sql: str) -> None:
    assert is_write(sql)


@pytest.mark.parametrize(
    "options",
    [
        {"isolation_level": "AUTOCOMMIT"},
        {"connect_args": {"isolation_level": None}},
        {"connect_args": {"autocommit": True}},
    ],
    ids=str,
)
def test_a_connection_in_autocommit_mode_keeps_no_lock(
    client: fencelock.Client, engine: Engine, options: dict[str, Any]
) -> None:
    with create_engine(engine.url, poolclass=NullPool, **options).connect() as connection:
        assert not is_kept(client, lambda: connection.execute(UPDATE))
        assert balance(engine) == 1


def test_a_begin_in_the_drivers_autocommit_mode_counts(
    client: fencelock.Client, engine: Engine
) -> None:
    own = create_engine(engine.url, poolclass=NullPool, connect_args={"isolation_level": None})
    event.listen(own, "begin", lambda connection: connection.exec_driver_sql("BEGIN"))
    with Session(own) as session:
        assert is_kept(client, lambda: session.execute(UPDATE))


def test_a_broken_connection_does_not_hide_a_loss(client: fencelock.Client, engine: Engine) -> None:
    with pytest.raises(fencelock.LockLostError), engine.begin() as connection:
        with contextlib.suppress(fencelock.LockLostError), client.lock("a") as lease:
            connection.execute(UPDATE)
            client.force_release("a")
            lease.renew()
        # SQLAlchemy does this if a loss cancels a statement.
        connection.invalidate()


def test_a_failed_flush_frees_the_lock(client: fencelock.Client, engine: Engine) -> None:
    with Session(engine) as session:
        assert is_kept(client, lambda: session.add(Account(id=1)))
        with pytest.raises(exc.IntegrityError):
            session.commit()
        assert not is_taken(client)


@pytest.mark.parametrize("mode", ["rollback_only", "create_savepoint"])
def test_a_joined_session_leaves_the_lock_and_the_job_to_its_connection(
    client: fencelock.Client, engine: Engine, mode: Any
) -> None:
    with engine.connect() as connection:
        connection.begin()
        with Session(connection, join_transaction_mode=mode) as session:
            with client.lock("a"):
                assert client.once("job", "1", lambda: session.add(Account()))
            session.commit()
        assert is_taken(client)
    assert not is_taken(client)
    assert client.once("job", "1", lambda: None)


def test_the_transaction_of_a_test_does_not_count(client: fencelock.Client, engine: Engine) -> None:
    with engine.connect().execution_options(fencelock_test_transaction=True) as connection:
        connection.begin()
        with Session(connection, join_transaction_mode="create_savepoint") as session:
            assert is_kept(client, lambda: session.execute(UPDATE))
            session.commit()
            assert not is_kept(client)
            assert is_kept(client, lambda: session.execute(UPDATE))
            client.force_release("a")
            with pytest.raises(fencelock.LockLostError):
                session.commit()


def test_a_session_on_two_databases_keeps_the_lock_for_both_commits(
    client: fencelock.Client, engine: Engine
) -> None:
    other, taken = create_engine("sqlite://"), []
    for one in (engine, other):
        event.listen(one, "commit", lambda _connection: taken.append(is_taken(client)))
    make = sessionmaker(engine)
    event.listen(make, "after_commit", lambda _session: taken.append(is_taken(client)))
    with make.begin() as session, client.lock("a"):
        session.execute(UPDATE)
        session.execute(text("CREATE TABLE log (id)"), bind_arguments={"bind": other})
    other.dispose()
    assert taken == [True, True, False]


def test_a_thread_of_a_pool_leaves_a_transaction_with_its_request(
    client: fencelock.Client, engine: Engine
) -> None:
    def serve(step: Callable[..., Any], *args: object) -> Any:
        return pool.submit(contextvars.copy_context().run, step, *args).result()

    with ThreadPoolExecutor(1) as pool, Session(engine) as session:
        assert serve(is_kept, client, lambda: session.execute(UPDATE))
        assert serve(client.lock("a").try_acquire) is None
        session.commit()
        assert not is_taken(client)


def test_an_abandoned_session_frees_its_locks_and_closes_its_client(
    client: fencelock.Client, url: str, engine: Engine
) -> None:
    session = Session(engine)
    session.begin_nested()
    with fencelock.connect(url) as own, own.lock("a", ttl=600):
        own.once("job", "1", lambda: session.execute(UPDATE))
    assert is_taken(client)
    session = Session()
    gc.collect()
    eventually(lambda: not client.list())
    with pytest.raises(fencelock.ClosedError):
        own.lock("b").acquire()


@pytest.mark.parametrize("holder", ["handler", "locked", "own dependency", "own def", "twice"])
def test_a_dependency_of_fastapi_commits_under_the_lock(
    client: fencelock.Client, url: str, engine: Engine, holder: str
) -> None:
    app, taken = FastAPI(), []

    def open_session() -> Iterator[Session]:
        with Session(engine) as session, session.begin():
            yield session
            taken.append(is_taken(client))

    def pay(session: Annotated[Session, Depends(open_session)]) -> None:
        with client.lock("a"):
            session.get_one(Account, 1).balance += 1

    async def pay_async(session: Annotated[Session, Depends(open_session)]) -> None:
        session.get_one(Account, 1).balance += 1

    def hold_in_thread(_session: Annotated[Session, Depends(open_session)]) -> Iterator[None]:
        with client.lock("a"):
            yield

    def audit(session: Annotated[Session, Depends(open_session)]) -> None:
        with client.lock("a"):
            session.add(Account())

    async def request() -> None:
        async def ignore(*_message: object) -> Any:
            pass

        async def hold(_session: Annotated[Session, Depends(open_session)]) -> AsyncIterator[None]:
            async with locks.lock("a"):
                yield

        def pay_in_thread(session: Annotated[Session, Depends(open_session)]) -> None:
            deposit(session)

        async with fencelock.aio.connect(url) as locks:
            if holder == "handler":
                app.post("/")(pay)
            elif holder == "locked":
                app.post("/", dependencies=[locked("a", scope="function", client=locks)])(pay_async)
            elif holder == "own def":
                app.post("/", dependencies=[Depends(hold_in_thread)])(pay_in_thread)
            elif holder == "twice":
                app.post("/", dependencies=[Depends(audit)])(pay)
            else:
                app.post("/", dependencies=[Depends(hold)])(pay_in_thread)
            scope = {"type": "http", "method": "POST", "path": "/", "query_string": b""}
            await app(scope | {"headers": []}, ignore, ignore)

    asyncio.run(request())
    assert (taken, balance(engine), is_taken(client)) == ([True], 1, False)


def test_a_lent_lease_takes_on_loss_from_its_new_request(url: str, engine: Engine) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as locks:
            with Session(engine) as session:
                async with locks.lock("a"):
                    session.execute(UPDATE)
                with contextlib.suppress(fencelock.LockLostError):
                    async with locks.lock("a", on_loss="event") as lease:
                        await locks.force_release("a")
                        await lease.wait_lost()
                        await locks.inspect("a")
                        steps.append("continued")

    steps: list[str] = []
    asyncio.run(main())
    assert steps == ["continued"]


def deposit(session: Session) -> None:
    session.get_one(Account, 1, populate_existing=True).balance += 1


async def deposit_in_task(session: Session) -> None:
    deposit(session)


@pytest.mark.parametrize("child", ["task", "thread", "executor"])
@pytest.mark.parametrize("kind", ["lock", "set", "once"])
def test_a_session_counts_that_a_child_uses_under_the_lock(
    client: fencelock.Client, url: str, engine: Engine, child: str, kind: str
) -> None:
    async def work() -> None:
        if child == "task":
            await asyncio.gather(deposit_in_task(session))
        elif child == "thread":
            await asyncio.to_thread(deposit, session)
        else:
            await asyncio.get_running_loop().run_in_executor(None, deposit, session)

    async def main() -> None:
        async with fencelock.aio.connect(url) as locks:
            for attempt in range(2):
                if kind == "once":
                    assert await locks.once("a", "1", work, timeout=0) == (attempt == 0)
                else:
                    lock = locks.lock("a") if kind == "lock" else locks.lock_all(["a", "b"])
                    async with await lock.acquire(0):
                        await work()
                assert client.list()
            session.rollback()
            assert not client.list()

    session: Session

    async def create_and_run() -> None:
        nonlocal session
        with Session(engine) as session:
            await main()

    asyncio.run(create_and_run())


@pytest.mark.parametrize("kind", ["session", "connection"])
def test_a_threads_transaction_keeps_only_the_lock_of_its_creator(
    client: fencelock.Client, engine: Engine, kind: str
) -> None:
    leases: list[fencelock.Lease] = []
    own: Any = Session(engine) if kind == "session" else engine.connect()
    with own, ThreadPoolExecutor(1) as pool:
        with client.lock("a"):
            unrelated = client.lock("b")
            in_thread(lambda: leases.append(unrelated.acquire()))
            in_thread(own.execute, UPDATE)
            in_thread(leases[0].release)
        assert [one.name for one in client.list()] == ["a"]
        pool.submit(own.commit).result()
        assert not client.list()


def test_another_request_of_fastapi_keeps_no_lock(client: fencelock.Client, engine: Engine) -> None:
    async def write() -> None:
        with Session(engine) as session:
            await run_in_threadpool(deposit, session)
            has_written.set()
            await asyncio.Event().wait()

    async def main() -> bool:
        lease = await run_in_threadpool(client.lock("a").acquire)
        other = asyncio.create_task(write(), context=contextvars.Context())
        await has_written.wait()
        await run_in_threadpool(lease.release)
        return is_taken(client) or other.done()

    has_written = asyncio.Event()
    assert not asyncio.run(main())


@pytest.mark.parametrize("order", ["in turn", "together", "then the parent"])
@pytest.mark.parametrize("kind", ["lock", "once"])
def test_the_tasks_of_a_transaction_share_its_lease(
    client: fencelock.Client, url: str, engine: Engine, order: str, kind: str
) -> None:
    async def main() -> None:
        async def work(lease: fencelock.aio.Lease) -> None:
            fences.append(lease.fence)
            await locks.inspect("a")
            deposit(session)

        async def step() -> None:
            if kind == "once":
                await locks.once("a", "1", work, timeout=HANG_LIMIT)
            else:
                async with locks.lock("a").acquire(HANG_LIMIT) as lease:
                    await work(lease)

        async with fencelock.aio.connect(url) as locks:
            with Session(engine) as session, session.begin():
                if order == "together":
                    await asyncio.gather(step(), step(), step())
                else:
                    await asyncio.gather(step())
                    await asyncio.gather(step())
                    await (step() if order == "then the parent" else asyncio.gather(step()))
                assert client.list()
            await (await locks.lock("a").acquire(HANG_LIMIT)).release()

    fences: list[int] = []
    asyncio.run(main())
    runs = 1 if kind == "once" else 3
    assert (fences, balance(engine)) == (fences[:1] * runs, runs)


def test_tasks_with_sessions_of_one_creator_wait_for_each_others_commit(
    url: str, engine: Engine
) -> None:
    async def main() -> None:
        async def pay(session: Session) -> None:
            with session, session.begin():
                async with locks.lock("a"):
                    deposit(session)
                await locks.inspect("a")

        async with fencelock.aio.connect(url) as locks:
            await asyncio.gather(*(pay(Session(engine)) for _ in range(3)))

    asyncio.run(main())
    assert balance(engine) == 3


def test_a_second_session_does_not_write_what_it_has_read_before_the_first_ones_commit(
    client: fencelock.Client, engine: Engine
) -> None:
    with Session(engine) as first, Session(engine) as second:
        with client.lock("a"):
            deposit(first)
        with pytest.raises(fencelock.WouldDeadlockError), client.lock("a"):
            account = second.get_one(Account, 1)
            first.commit()
            account.balance += 1
            second.commit()


@pytest.mark.parametrize("kind", ["lock", "once"])
def test_a_task_that_outlives_the_lock_has_its_transaction_to_itself(
    client: fencelock.Client, url: str, engine: Engine, kind: str
) -> None:
    async def main() -> None:
        has_written, tasks = asyncio.Event(), []

        async def notify() -> None:
            with Session(engine) as session:
                await asyncio.gather(deposit_in_task(session))
                deposit(session)
                has_written.set()
                await asyncio.Event().wait()

        async def work() -> None:
            tasks.append(asyncio.create_task(notify()))
            await has_written.wait()

        async with fencelock.aio.connect(url) as locks:
            if kind == "once":
                assert await locks.once("a", "1", work)
            else:
                async with locks.lock("a"):
                    await work()
            assert not client.list()
            assert bool(client.inspect("a@1:done").holders) == (kind == "once")

    asyncio.run(main())


def test_a_middlewares_lock_lasts_until_a_dependency_commits(
    client: fencelock.Client, url: str, engine: Engine
) -> None:
    app, taken, has_released = FastAPI(), [], asyncio.Event()

    async def open_session() -> AsyncIterator[Session]:
        with Session(engine) as session, session.begin():
            yield session
            await has_released.wait()
            taken.append(is_taken(client))

    @app.post("/")
    def pay(session: Annotated[Session, Depends(open_session)]) -> None:
        deposit(session)

    async def ignore(*_message: object) -> Any:
        pass

    async def request() -> None:
        async def hold(request: Any, call_next: Any) -> Any:
            async with locks.lock("a"):
                response = await call_next(request)
            has_released.set()
            return response

        async with fencelock.aio.connect(url) as locks:
            app.middleware("http")(hold)
            scope = {"type": "http", "method": "POST", "path": "/", "query_string": b""}
            await app(scope | {"headers": []}, ignore, ignore)
            assert (taken, is_taken(client)) == ([True], False)

    asyncio.run(request())


def test_an_older_task_works_in_the_holders_session(
    client: fencelock.Client, url: str, engine: Engine
) -> None:
    async def main() -> None:
        async with fencelock.aio.connect(url) as locks:
            with Session(engine) as session:
                may_begin = asyncio.Event()

                async def work() -> None:
                    await may_begin.wait()
                    deposit(session)

                task = asyncio.create_task(work())
                async with locks.lock("a"):
                    may_begin.set()
                    await task
                assert is_taken(client)

    asyncio.run(main())


def test_a_child_that_began_before_the_acquire_keeps_no_lock(
    client: fencelock.Client, engine: Engine
) -> None:
    with ThreadPoolExecutor(1) as pool, pool.submit(Session, engine).result() as session:
        with client.lock("outer"):
            earlier = contextvars.copy_context()
            with client.lock("a"):
                in_thread(earlier.run, deposit, session)
        assert [one.name for one in client.list()] == ["outer"]


def test_held_locks_cost_a_statement_no_steps_and_leave_nothing_in_the_context(
    client: fencelock.Client, engine: Engine
) -> None:
    def count_steps(row: int) -> int:
        steps: list[None] = []
        held.append(client.lock(f"row-{row}", ttl=600).acquire())
        before = sys.gettrace()
        sys.settrace(lambda *_event: steps.append(None))
        try:
            with engine.begin() as connection:
                connection.execute(UPDATE)
        finally:
            sys.settrace(before)
        return len(steps)

    held: list[fencelock.Lease] = []
    costs = [count_steps(row) for row in range(30)]
    assert min(costs[-5:]) <= min(costs[5:10])
    holder, _ = _holds.holders.get()[-1]
    for lease in held:
        lease.release()
    assert holder() is None


@pytest.mark.parametrize("change", ["pending", "flushed", "in a child", "after both have changed"])
def test_a_second_session_does_not_share_a_kept_lock(
    client: fencelock.Client, engine: Engine, change: str
) -> None:
    same_database = create_engine(engine.url)
    with Session(engine) as first, Session(same_database, autoflush=False) as second:
        if change == "after both have changed":
            second.add(Account())
        with client.lock("a"):
            deposit(first)
        with pytest.raises(fencelock.WouldDeadlockError, match=r"'a'.*use one session"):
            with client.lock("a"), ThreadPoolExecutor(1) as pool:
                if change == "in a child":
                    pool.submit(contextvars.copy_context().run, deposit, second).result()
                else:
                    deposit(second)
                if change == "flushed":
                    second.commit()
            first.commit()
            second.commit()
        first.commit()
    same_database.dispose()
    assert (balance(engine), is_taken(client)) == (1, False)


def test_a_lent_lease_refuses_reads_but_allows_other_databases_and_other_callers(
    client: fencelock.Client, engine: Engine
) -> None:
    def write(bind: Engine, sql: str) -> None:
        with bind.begin() as connection:
            connection.execute(text(sql))

    other = create_engine("sqlite://")
    with Session(engine) as session, ThreadPoolExecutor(1) as pool:
        with client.lock("a"):
            session.add(Account())
        earlier = contextvars.copy_context()
        with client.lock("a"):
            with pytest.raises(fencelock.WouldDeadlockError, match="use one session"):
                balance(engine)
            write(other, "CREATE TABLE log (id)")
            pool.submit(earlier.run, write, engine, UPDATE.text).result()
        write(engine, UPDATE.text)
        with client.lock("a"):
            session.commit()
            write(engine, UPDATE.text)
    other.dispose()
    assert balance(engine) == 3


@pytest.mark.parametrize("reader", ["new thread", "its thread", "older thread", "pool's thread"])
def test_a_lent_lease_refuses_the_reads_of_the_threads_that_start_under_it(
    client: fencelock.Client, engine: Engine, reader: str
) -> None:
    def read() -> None:
        try:
            ends.append(balance(engine))
        except fencelock.WouldDeadlockError as error:
            ends.append(error.lock)

    def run(target: Callable[[], object]) -> None:
        (thread := threading.Thread(target=target)).start()
        thread.join()

    def read_later() -> None:
        is_lent.wait()
        read()

    ends: list[object] = []
    is_lent = threading.Event()
    older = threading.Thread(target=read_later)
    with Session(engine) as session, ThreadPoolExecutor(1) as pool:
        assert is_kept(client, lambda: deposit(session))
        older.start()
        with client.lock("a"):
            if reader == "pool's thread":
                pool.submit(int).result()
                in_thread(lambda: pool.submit(read).result())
            elif reader != "older thread":
                run(read if reader == "new thread" else lambda: run(read))
            is_lent.set()
            older.join()
    expected = {"older thread": [], "pool's thread": [0]}.get(reader, ["a"])
    assert ends == [*expected, 0]


def test_a_wait_for_a_kept_lock_advises_a_commit(client: fencelock.Client, engine: Engine) -> None:
    with Session(engine) as session:
        request = contextvars.copy_context()
        assert request.run(is_kept, client, lambda: session.execute(UPDATE))
        with pytest.raises(fencelock.AcquireTimeoutError, match="commit that transaction before"):
            client.lock("a").acquire(0.05)


@pytest.mark.parametrize("creator", ["another thread", "the thread"])
def test_a_commit_fails_after_a_plain_thread_has_worked_under_a_lock_that_is_free(
    client: fencelock.Client, engine: Engine, creator: str
) -> None:
    def work() -> None:
        if not sessions:
            sessions.append(Session(engine))
        deposit(sessions[0])

    sessions: list[Session] = []
    if creator == "another thread":
        in_thread(lambda: sessions.append(Session(engine)))
    assert not is_kept(client, lambda: in_thread(work))
    with sessions[0] as session:
        with pytest.raises(fencelock.WouldDeadlockError, match=r"'a'.*already free"):
            session.commit()
        session.rollback()
        # Work after the release has nothing to do with the lock.
        in_thread(work)
        session.commit()
    assert balance(engine) == 1


@pytest.mark.parametrize("pool", ["anyio", "asyncio"])
def test_waiters_that_fill_a_pool_do_not_stop_the_commit(
    client: fencelock.Client, engine: Engine, pool: str
) -> None:
    run: Any = run_in_threadpool if pool == "anyio" else asyncio.to_thread

    def pay(session: Session) -> None:
        with client.lock("a").acquire(HANG_LIMIT / 4):
            deposit(session)

    async def request() -> None:
        with Session(engine) as session:
            await run(pay, session)
            await run(session.commit)

    async def main() -> None:
        anyio.to_thread.current_default_thread_limiter().total_tokens = 2
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(2, "asyncio"))
        await asyncio.gather(*(request() for _ in range(5)))

    asyncio.run(main())
    assert balance(engine) == 5


@pytest.mark.parametrize("end", ["exception", "finally", "inside except"])
def test_the_engine_learns_of_a_failed_block_and_of_later_statements(
    client: fencelock.Client, engine: Engine, end: str
) -> None:
    """The engine's own tests cover the 30 s after which it stops the renewal."""

    def fail() -> None:
        deposit(session)
        raise KeyError

    def work() -> None:
        if end == "exception":
            is_kept(client, fail)
        lease = client.lock("a").acquire() if end == "finally" else None
        try:
            fail()
        finally:
            lease.release() if lease else is_kept(client, lambda: deposit(session))

    def note_call(_frame: object, event: str, function: Any) -> None:
        if event == "c_call" and isinstance(function.__self__, fencelock._native.Transaction):
            calls.append(function.__name__)

    calls: list[str] = []
    with Session(engine) as session:
        sys.setprofile(note_call)
        try:
            with contextlib.suppress(KeyError):
                work()
            session.execute(UPDATE)
        finally:
            sys.setprofile(None)
        assert is_taken(client)
    expected = [] if end == "inside except" else ["note_failure", "note_busy", "note_idle"]
    assert calls[:1] + calls[-2:] == expected


WRITE = """
import sqlalchemy.orm
engine = sqlalchemy.create_engine("sqlite://")
session = sqlalchemy.orm.Session(engine)
session.execute(sqlalchemy.text("CREATE TABLE log (id)"))
"""
LOCK = """
import fencelock
client = fencelock.connect()
client.lock("unused").acquire().release()
with client.lock("a"):
    session.execute(sqlalchemy.text("SELECT 1"))
print(len(client.list()), type(sqlalchemy.__loader__).__name__)
session.commit()
print(len(client.list()))
engine.dispose()
"""


@pytest.mark.parametrize(
    "imports",
    [
        "from fencelock import connect",
        "import sqlalchemy; from fencelock import connect",
        "import sqlalchemy.orm",
    ],
)
def test_a_write_before_the_first_lock_counts(
    program: Callable[[str], Program], imports: str
) -> None:
    assert program(imports + WRITE + LOCK).end() == (0, "1 SourceFileLoader\n0\n")


@pytest.mark.parametrize(
    "first", ["fencelock, sqlalchemy", "fencelock, fastapi", "fastapi, sqlalchemy"]
)
def test_a_step_in_anyios_pool_counts_for_its_task(
    program: Callable[[str], Program], first: str
) -> None:
    code = f"""
import {first}
if "fencelock" in dir():
    fencelock.connect
import asyncio, fastapi, fencelock, sqlalchemy
from fastapi.concurrency import run_in_threadpool
async def main():
    lease = await run_in_threadpool(client.lock("a").acquire)
    with await run_in_threadpool(engine.connect) as connection:
        await run_in_threadpool(connection.exec_driver_sql, "CREATE TABLE log (id)")
        await run_in_threadpool(lease.release)
        print(len(client.list()))
client = fencelock.connect()
engine = sqlalchemy.create_engine(
    "sqlite://", poolclass=sqlalchemy.NullPool, connect_args={{"check_same_thread": False}}
)
asyncio.run(main())
"""
    assert program(code).end() == (0, "1\n")


def test_a_program_without_a_framework_imports_none(program: Callable[[str], Program]) -> None:
    code = """
import fencelock, sys
with fencelock.connect() as client, client.lock("a"):
    print({"django", "sqlalchemy"} & sys.modules.keys(), fencelock._transactions._kept.is_enabled)
"""
    assert program(code).end() == (0, "set() False\n")


DROP_INS = """
import celery, fencelock.celery._queued, fencelock.redis, fencelock._spans
from fencelock import LockLostError
from fencelock.filelock import AsyncFileLock, FileLock

def job():
    pass

celery.Celery().task(base=fencelock.celery._queued.QueuedTask)(job).name
"""
REPORT = """
import sys
print(any("fencelock" in type(finder).__module__ for finder in sys.meta_path))
"""


@pytest.mark.parametrize(
    ("before", "use"),
    [
        ("import fencelock", "fencelock.DistributedLock"),
        ("import fencelock.aio", "from fencelock.aio import connect"),
        (DROP_INS, "celery.Celery().task(base=fencelock.celery.LockedTask, name='a')(job).name"),
    ],
    ids=["name", "aio", "drop-ins"],
)
def test_only_the_own_api_attaches_the_hooks(
    program: Callable[[str], Program], before: str, use: str
) -> None:
    assert program(before + REPORT + use + REPORT).end() == (0, "False\nTrue\n")


BUSY_THREAD = """
import threading, sqlalchemy.orm
from sqlalchemy import event, text

engine = sqlalchemy.create_engine("sqlite://")
is_inside, has_attached = threading.Event(), threading.Event()

@event.listens_for(sqlalchemy.Engine, "before_cursor_execute")
def pause(*_details):
    is_inside.set()
    has_attached.wait()

def work():
    with sqlalchemy.orm.Session(engine) as session:
        session.execute(text("CREATE TABLE log (id)"))
        with client.lock("used"):
            session.connection()
        print([one.name for one in client.list()])
        session.commit()
    engine.dispose()

thread = threading.Thread(target=work)
thread.start()
is_inside.wait()
import fencelock
client = fencelock.connect()
client.lock("unused").acquire().release()
has_attached.set()
thread.join()
print(client.list())
"""


def test_the_hooks_attach_while_another_thread_runs_a_listener(
    program: Callable[[str], Program],
) -> None:
    assert program(BUSY_THREAD).end() == (0, "['used']\n[]\n")


def test_a_session_from_before_the_hooks_keeps_the_lock_that_a_new_thread_uses_it_under(
    program: Callable[[str], Program],
) -> None:
    code = """
import fencelock, threading, sqlalchemy.orm
engine = sqlalchemy.create_engine(
    "sqlite://", poolclass=sqlalchemy.NullPool, connect_args={"check_same_thread": False}
)
with sqlalchemy.orm.Session(engine) as session, fencelock.connect() as client:
    with client.lock("a"):
        create = sqlalchemy.text("CREATE TABLE log (id)")
        (thread := threading.Thread(target=session.execute, args=[create])).start()
        thread.join()
    print(len(client.list()))
    session.commit()
"""
    assert program(code).end() == (0, "1\n")
