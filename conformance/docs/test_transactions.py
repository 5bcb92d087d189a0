"""Runs the programs of conformance/transactions in Django and SQLAlchemy, on PostgreSQL."""

# Django comes without types.
# mypy: disable-error-code="import-untyped"

import asyncio
import contextlib
import uuid
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import Any

import django
import fencelock
import fencelock.aio
import psycopg
import pytest
import sqlalchemy
from django.conf import settings
from django.db import connection, transaction
from programs import HANG_LIMIT, server
from psycopg.conninfo import conninfo_to_dict
from sqlalchemy import orm
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from transaction_programs import (
    TABLES,
    Framework,
    Run,
    Statement,
    entered,
    finish,
    read_programs,
    result_of,
)

PROGRAMS = read_programs()


class Django:
    is_async = False

    @asynccontextmanager
    async def begin(self) -> AsyncIterator[Any]:
        with contextlib.closing(connection), transaction.atomic():
            yield connection

    def savepoint(self, handle: Any) -> AbstractAsyncContextManager[Any]:
        return entered(transaction.atomic())

    def after_commit(self, handle: Any, hook: Callable[[], None]) -> None:
        transaction.on_commit(hook)

    async def execute(self, handle: Any, sql: str) -> Any:
        with connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone()[0] if cursor.description else None

    async def insert(self, handle: Any, program: str) -> None:
        await self.execute(handle, f"INSERT INTO entry VALUES ('{program}')")


class Core:
    """A `Connection` of SQLAlchemy. It has no hook for a commit, so the code after it stands in."""

    def __init__(self, url: str, *, is_async: bool) -> None:
        self.is_async = is_async
        create: Any = create_async_engine if is_async else sqlalchemy.create_engine
        self.engine = create(
            "postgresql+psycopg://",
            connect_args=conninfo_to_dict(url),
            poolclass=sqlalchemy.NullPool,
        )
        self.hooks: list[Callable[[], None]] = []

    @asynccontextmanager
    async def begin(self) -> AsyncIterator[Any]:
        async with entered(self.engine.begin()) as handle:
            yield handle
        while self.hooks:
            self.hooks.pop()()

    def savepoint(self, handle: Any) -> AbstractAsyncContextManager[Any]:
        return entered(handle.begin_nested())

    def after_commit(self, handle: Any, hook: Callable[[], None]) -> None:
        self.hooks.append(hook)

    async def execute(self, handle: Any, sql: str) -> Any:
        result = await result_of(handle.execute(sqlalchemy.text(sql)))
        return result.scalar() if result.returns_rows else None

    async def insert(self, handle: Any, program: str) -> None:
        await self.execute(handle, f"INSERT INTO entry VALUES ('{program}')")


class Model(orm.DeclarativeBase):
    pass


class Entry(Model):
    __tablename__ = "entry"
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    program: orm.Mapped[str]


class Session(Core):
    """A `Session` of SQLAlchemy, whose inserts stay pending until it flushes by itself."""

    @asynccontextmanager
    async def begin(self) -> AsyncIterator[Any]:
        session: Any = (AsyncSession if self.is_async else orm.Session)(self.engine)
        async with entered(session), entered(session.begin()):
            yield session

    def after_commit(self, handle: Any, hook: Callable[[], None]) -> None:
        session = handle.sync_session if self.is_async else handle
        sqlalchemy.event.listen(session, "after_commit", lambda _session: hook())

    async def insert(self, handle: Any, program: str) -> None:
        handle.add(Entry(program=program))


FRAMEWORKS: dict[str, Callable[[str], Framework]] = {
    "django": lambda _url: Django(),
    "core": lambda url: Core(url, is_async=False),
    "session": lambda url: Session(url, is_async=False),
    "core-asyncio": lambda url: Core(url, is_async=True),
    "session-asyncio": lambda url: Session(url, is_async=True),
}


@pytest.fixture(scope="module")
def database_url(shared_postgres_url: str) -> str:
    if not settings.configured:
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}
        options = conninfo_to_dict(shared_postgres_url)
        settings.configure(DATABASES={"default": {**database, "OPTIONS": options}})
        django.setup()
    with psycopg.connect(shared_postgres_url) as admin:
        admin.execute(TABLES)
    return shared_postgres_url


@pytest.fixture(scope="module")
def redis_of_module() -> Iterator[str]:
    with server() as url:
        yield url


def run_program(program: Statement, framework: str, url: str, database_url: str) -> None:
    with (
        fencelock.connect(url, response_timeout=HANG_LIMIT) as other,
        psycopg.connect(database_url, autocommit=True) as reader,
    ):
        run = Run(FRAMEWORKS[framework](database_url), url, None, other, reader)
        if run.framework.is_async:
            asyncio.run(run.start(program))
        else:
            finish(run.start(program))


@pytest.mark.parametrize("store", ["redis", "postgres"])
@pytest.mark.parametrize("framework", FRAMEWORKS)
@pytest.mark.parametrize(
    "program",
    [one for one in PROGRAMS if "slow" not in one.words],
    ids=lambda one: one.words[0],
)
def test_program(
    program: Statement,
    framework: str,
    store: str,
    redis_of_module: str,
    database_url: str,
) -> None:
    url = redis_of_module if store == "redis" else database_url
    run_program(program, framework, url, database_url)


@pytest.mark.parametrize("name", FRAMEWORKS)
@pytest.mark.parametrize("has_status", [True, False], ids=["psycopg", "like asyncpg"])
def test_a_job_is_not_done_if_postgres_turns_the_commit_into_a_rollback(
    name: str,
    has_status: bool,
    redis_of_module: str,
    database_url: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    if not has_status:
        monkeypatch.setattr("fencelock._frameworks._sqlalchemy.is_aborted", lambda _: None)
    framework, tick = FRAMEWORKS[name](database_url), uuid.uuid4().hex

    async def fail_after_job(locks: Any) -> None:
        async with framework.begin() as handle:
            # Only a transaction that the job has used delays its done marker.
            if framework.is_async:
                assert await locks.once("failed", tick, partial(framework.insert, handle, tick))
            else:
                assert locks.once("failed", tick, lambda: finish(framework.insert(handle, tick)))
            with pytest.raises(Exception, match="division by zero"):
                await framework.execute(handle, "SELECT 1 / 0")

    async def fail_in_asyncio() -> None:
        async with fencelock.aio.connect(redis_of_module) as locks:
            await fail_after_job(locks)

    with fencelock.connect(redis_of_module) as client:
        if framework.is_async:
            asyncio.run(fail_in_asyncio())
        else:
            finish(fail_after_job(client))
        assert client.once("failed", tick, lambda: None)


def test_slow_programs(redis_of_module: str, database_url: str) -> None:
    """They run together, as each one awaits the default timeout."""
    cases = [(one, name) for one in PROGRAMS if "slow" in one.words for name in FRAMEWORKS]
    with ThreadPoolExecutor(len(cases)) as pool:
        ends = {
            (one.words[0], name): pool.submit(run_program, one, name, redis_of_module, database_url)
            for one, name in cases
        }
    assert {case: end.exception() for case, end in ends.items() if end.exception()} == {}
