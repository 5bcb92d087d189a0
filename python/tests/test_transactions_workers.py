"""Which tasks and calls in thread pools are inside a transaction of SQLAlchemy."""

import asyncio
import functools
import threading
from collections.abc import Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from sqlalchemy import Engine, select
from sqlalchemy.orm import Session, scoped_session, sessionmaker

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, eventually
from test_transactions_sqlalchemy import Account, balance, deposit, in_thread, is_taken
from test_transactions_sqlalchemy import engine as engine

pytestmark = pytest.mark.file

Work = Coroutine[Any, Any, None]


async def in_group(work: Work) -> None:
    async with asyncio.TaskGroup() as group:
        group.create_task(work)


async def in_wait(work: Work) -> None:
    (task,), _ = await asyncio.wait([asyncio.create_task(work)])
    task.result()


AWAITS: dict[str, Callable[[Work], Awaitable[object]]] = {
    "task": asyncio.ensure_future,
    "wait_for": lambda work: asyncio.wait_for(work, HANG_LIMIT),
    "gather": asyncio.gather,
    "wait": in_wait,
    "group": in_group,
    "nested": lambda work: asyncio.gather(in_group(work)),
}


def pay(client: fencelock.Client, session: Session, timeout: float = 0) -> None:
    with client.lock("a").acquire(timeout):
        deposit(session)


async def pay_async(locks: fencelock.aio.Client, session: Session, timeout: float = 0) -> None:
    async with locks.lock("a").acquire(timeout):
        deposit(session)


def run(url: str, engine: Engine, main: Callable[[fencelock.aio.Client, Session], Work]) -> None:
    """Runs a request with a session of its own."""

    async def request() -> None:
        async with fencelock.aio.connect(url) as locks:
            with Session(engine) as session:
                await main(locks, session)

    asyncio.run(request())


def test_a_pools_thread_does_not_lend_a_lock_to_its_next_call(
    client: fencelock.Client, engine: Engine
) -> None:
    with ThreadPoolExecutor(1) as pool, Session(engine) as session:
        pool.submit(pay, client, session).result()
        assert pool.submit(client.lock("a").try_acquire).result() is None
        session.commit()
    assert (balance(engine), is_taken(client)) == (1, False)


def test_a_pools_call_counts_for_a_holder_that_has_not_created_its_session(
    client: fencelock.Client, url: str, engine: Engine
) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        async def work() -> None:
            async with locks.lock("a"):
                await asyncio.get_running_loop().run_in_executor(None, deposit, session)

        await asyncio.gather(work())
        assert is_taken(client)

    run(url, engine, main)


@pytest.mark.parametrize("writer", ["submitter", "call"])
def test_a_pools_call_releases_a_lock_for_its_submitter(
    client: fencelock.Client, engine: Engine, writer: str
) -> None:
    with ThreadPoolExecutor(1) as pool, ThreadPoolExecutor(1) as other:
        lease = pool.submit(client.lock("a").acquire).result()
        with other.submit(Session, engine).result() as session:
            deposit(session) if writer == "submitter" else other.submit(deposit, session).result()
            pool.submit(lease.release).result()
            assert is_taken(client)


def test_a_pools_call_that_outlives_the_lock_has_its_transaction_to_itself(
    client: fencelock.Client, engine: Engine
) -> None:
    def notify() -> None:
        with Session(engine) as session:
            deposit(session)
            steps.wait()
            steps.wait()

    steps = threading.Barrier(2, timeout=HANG_LIMIT)
    with ThreadPoolExecutor(1) as pool:
        with client.lock("a"):
            pool.submit(notify)
            steps.wait()
        was_kept = is_taken(client)
        steps.wait()
    assert not was_kept


@pytest.mark.parametrize("given", ["argument", "keyword", "partial", "closure", "to_thread"])
def test_a_pools_call_shares_the_lock_of_the_session_that_it_is_given(
    client: fencelock.Client, engine: Engine, given: str
) -> None:
    with Session(engine) as session:
        pay(client, session)
        for _ in range(2):
            with ThreadPoolExecutor(1) as pool:
                if given == "argument":
                    pool.submit(pay, client, session).result()
                elif given == "keyword":
                    pool.submit(pay, client, session=session).result()
                elif given == "partial":
                    pool.submit(functools.partial(pay, client, session)).result()
                elif given == "closure":
                    pool.submit(lambda: pay(client, session)).result()
                else:
                    asyncio.run(asyncio.to_thread(pay, client, session))
        pay(client, session)
        session.commit()
    assert (balance(engine), is_taken(client)) == (4, False)


def test_a_pools_calls_with_their_own_sessions_wait_for_each_commit(
    client: fencelock.Client, engine: Engine
) -> None:
    def work(session: Session) -> None:
        with session, session.begin():
            pay(client, session, HANG_LIMIT)

    with ThreadPoolExecutor(3) as pool, Session(engine) as session:
        pay(client, session)
        calls = [pool.submit(work, Session(engine)) for _ in range(5)]
        eventually(lambda: client.inspect("a").waiters)
        session.commit()
    assert ([call.result() for call in calls], balance(engine)) == ([None] * 5, 6)


@pytest.mark.parametrize("way", AWAITS)
def test_an_awaited_task_shares_the_lock_of_its_transaction(
    url: str, engine: Engine, way: str
) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        async def pay_from_identity_map() -> None:
            async with locks.lock("a").acquire(0):
                session.get_one(Account, 1).balance += 1

        first = pay_async(locks, session)
        await (first if way == "wait_for" else AWAITS[way](first))
        await AWAITS[way](pay_async(locks, session))
        await AWAITS[way](pay_from_identity_map())
        session.commit()

    run(url, engine, main)
    assert balance(engine) == 3


def test_a_waiting_task_borrows_the_lock_once_it_is_awaited(url: str, engine: Engine) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        await asyncio.gather(pay_async(locks, session))
        task = asyncio.create_task(pay_async(locks, session, HANG_LIMIT))
        while not (await locks.inspect("a")).waiters:
            assert not task.done()
        await task
        session.commit()

    run(url, engine, main)
    assert balance(engine) == 2


@pytest.mark.parametrize("way", ["wait_for", "gather", "nested"])
def test_a_task_that_is_not_awaited_waits_for_the_commit(
    url: str, engine: Engine, way: str
) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        async def job() -> None:
            with Session(engine) as own, own.begin():
                await pay_async(locks, own, HANG_LIMIT)

        await AWAITS[way](pay_async(locks, session))
        task = asyncio.create_task(job())
        task.add_done_callback({task}.discard)
        while not (await locks.inspect("a")).waiters:
            assert not task.done()
        session.commit()
        await task

    run(url, engine, main)
    assert balance(engine) == 2


def test_requests_that_one_task_awaits_share_no_lock(url: str, engine: Engine) -> None:
    async def main(locks: fencelock.aio.Client, _session: Session) -> None:
        async def request() -> None:
            with Session(engine) as session, session.begin():
                await asyncio.gather(pay_async(locks, session, HANG_LIMIT))
                await locks.inspect("a")

        await asyncio.gather(request(), request(), request())

    run(url, engine, main)
    assert balance(engine) == 3


@pytest.mark.parametrize("state", ["has released", "still holds"])
def test_a_borrower_that_does_not_use_the_session_fails_the_commit(
    client: fencelock.Client, url: str, engine: Engine, state: str
) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        async def borrow() -> fencelock.aio.Lease:
            lease = await locks.lock("a").acquire(0)
            if state == "has released":
                await lease.release()
            return lease

        await asyncio.gather(pay_async(locks, session))
        (lease,) = await asyncio.gather(borrow())
        with pytest.raises(fencelock.WouldDeadlockError, match=r"'a'.*commit before you await"):
            session.commit()
        if state == "still holds":
            await lease.release()

    run(url, engine, main)
    assert (balance(engine), is_taken(client)) == (0, False)


def test_a_transaction_offers_no_lock_during_its_commit(
    client: fencelock.Client, engine: Engine
) -> None:
    def try_lock(_session: Session) -> None:
        leases.append(client.lock("a").try_acquire())

    leases: list[fencelock.Lease | None] = []
    with ThreadPoolExecutor(1) as pool, Session(engine) as session:
        commit = engine.dialect.do_commit
        pay(client, session)
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(
                engine.dialect,
                "do_commit",
                lambda raw: (pool.submit(try_lock, session).result(), commit(raw)),
            )
            session.commit()
    assert leases == [None]


def test_a_wait_for_the_own_transaction_names_the_remedy(
    client: fencelock.Client, engine: Engine
) -> None:
    def work() -> None:
        try:
            pay(client, session, 0.05)
        except fencelock.AcquireTimeoutError as error:
            errors.append(str(error))
        session.get_one(Account, 1, populate_existing=True)
        pay(client, session)

    errors: list[str] = []
    with Session(engine) as session, session.begin():
        pay(client, session)
        in_thread(work)
    assert "run a statement in its session before the acquire" in errors[0]
    assert balance(engine) == 2


CHANGES: dict[str, Callable[[Session, Account], object]] = {
    "attribute": lambda _session, account: setattr(account, "balance", 1),
    "deletion": lambda session, account: session.delete(account),
}


@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("worker", ["call", "task"])
def test_a_change_of_a_loaded_object_keeps_the_lock_of_its_maker(
    client: fencelock.Client, url: str, engine: Engine, worker: str, change: str
) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        def call() -> None:
            with client.lock("a"):
                CHANGES[change](session, account)

        async def task() -> None:
            async with locks.lock("a"):
                CHANGES[change](session, account)

        account = session.get_one(Account, 1)
        await (asyncio.to_thread(call) if worker == "call" else asyncio.gather(task()))
        assert is_taken(client)
        session.commit()
        assert not is_taken(client)

    run(url, engine, main)


@pytest.mark.parametrize("changes_first", [False, True])
@pytest.mark.parametrize("source", ["the object", "another session"])
def test_a_change_by_a_borrower_commits_unless_it_has_read_elsewhere(
    url: str, engine: Engine, source: str, changes_first: bool
) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        async def work() -> None:
            if changes_first:
                account.balance += 0
            async with locks.lock("a").acquire(0):
                old = account.balance if source == "the object" else balance(engine)
                account.balance = old + 1

        await asyncio.gather(pay_async(locks, session))
        account = session.get_one(Account, 1, populate_existing=True)
        if source == "the object":
            await asyncio.gather(work())
            session.commit()
        else:
            with pytest.raises(fencelock.WouldDeadlockError, match="use one session"):
                await asyncio.gather(work())

    run(url, engine, main)
    assert balance(engine) == (2 if source == "the object" else 0)


async def acquire_in_helper(lock: fencelock.aio.Lock) -> fencelock.aio.Lease:
    return await lock.acquire()


@pytest.mark.parametrize("writer", ["parent", "child"])
@pytest.mark.parametrize("acquire", [fencelock.aio.Lock.acquire, acquire_in_helper])
def test_a_lease_that_a_task_returns_is_kept_for_its_parent(
    client: fencelock.Client,
    url: str,
    engine: Engine,
    acquire: Callable[[fencelock.aio.Lock], Awaitable[fencelock.aio.Lease]],
    writer: str,
) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        async def write() -> None:
            deposit(session)

        (lease,) = await asyncio.gather(acquire(locks.lock("a")))
        await (write() if writer == "parent" else asyncio.gather(write()))
        await asyncio.shield(lease.release())
        assert is_taken(client)
        session.commit()
        assert not is_taken(client)

    run(url, engine, main)


def test_a_returned_lease_is_not_kept_for_a_transaction_that_was_idle_under_it(
    client: fencelock.Client, url: str, engine: Engine
) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        async def work() -> None:
            (lease,) = await asyncio.gather(acquire_in_helper(locks.lock("a")))
            await asyncio.shield(lease.release())

        deposit(session)
        await asyncio.gather(work())
        assert not is_taken(client)

    run(url, engine, main)


def test_each_acquire_in_wait_for_belongs_to_its_caller(url: str, engine: Engine) -> None:
    async def main(locks: fencelock.aio.Client, session: Session) -> None:
        for _ in range(2):
            lease = await asyncio.wait_for(locks.lock("a").acquire(0), HANG_LIMIT)
            deposit(session)
            await lease.release()
        lease = await asyncio.wait_for(locks.lock("a").acquire(0), HANG_LIMIT)
        deposit(session)
        with Session(engine) as other, pytest.raises(fencelock.WouldDeadlockError):
            other.connection().exec_driver_sql("UPDATE account SET balance = 0")
        await lease.release()
        session.commit()

    run(url, engine, main)
    assert balance(engine) == 3


def test_a_threads_scoped_session_lends_its_lock_to_the_same_submitters_calls(
    client: fencelock.Client, engine: Engine
) -> None:
    def work() -> None:
        with client.lock("a").acquire(0):
            sessions.scalars(select(Account)).one().balance += 1

    sessions = scoped_session(sessionmaker(engine))
    take = client.lock("a").try_acquire
    leases: list[fencelock.Lease | None] = []
    with ThreadPoolExecutor(1) as pool, ThreadPoolExecutor(1) as other:
        pool.submit(work).result()
        leases.append(other.submit(take).result())
        in_thread(lambda: leases.append(pool.submit(take).result()))
        pool.submit(work).result()
        pool.submit(sessions.commit).result()
    assert (leases, balance(engine), is_taken(client)) == ([None, None], 2, False)


def test_a_session_that_a_call_returns_lends_no_lock_to_the_next_call(
    client: fencelock.Client, engine: Engine
) -> None:
    def work() -> Session:
        pay(client, session := Session(engine))
        return session

    with ThreadPoolExecutor(1) as pool, pool.submit(work).result():
        assert pool.submit(client.lock("a").try_acquire).result() is None
