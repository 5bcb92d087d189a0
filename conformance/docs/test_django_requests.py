"""Concurrent requests of Django on PostgreSQL end as the manual's rules for kept locks say.

Each request has a simulated clock for its stalls, which moves only when its program says so.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"

from __future__ import annotations

import contextlib
import functools
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from typing import Any

import django
import fencelock
import pytest
from django.conf import settings
from django.db import connection, transaction
from fencelock._scopes import _stalled_waits
from programs import HANG_LIMIT
from psycopg.conninfo import conninfo_to_dict

Work = Callable[[str], Any]


class Clock(threading.local):
    """One request's time. Before each check of a wait, `tick` says whether 1 s has passed."""

    def __init__(self) -> None:
        self.now = 0.0
        self.tick: Callable[[], object] = lambda: False


clock = Clock()


@pytest.fixture(autouse=True)
def _simulate_stalls(monkeypatch: pytest.MonkeyPatch) -> None:
    check = _stalled_waits.StallWatch.check

    def tick_and_check(watch: _stalled_waits.StallWatch) -> float:
        clock.now += bool(clock.tick())
        check(watch)
        return 0.01

    monkeypatch.setattr(_stalled_waits.StallWatch, "check", tick_and_check)
    monkeypatch.setattr(_stalled_waits, "monotonic", lambda: clock.now)


@pytest.fixture(params=["redis_url", pytest.param("postgres_url", marks=pytest.mark.long)])
def client(request: pytest.FixtureRequest, postgres_url: str) -> Iterator[fencelock.Client]:
    if not settings.configured:
        database = {"ENGINE": "django.db.backends.postgresql", "NAME": "postgres"}
        options = conninfo_to_dict(postgres_url)
        settings.configure(DATABASES={"default": {**database, "OPTIONS": options}})
        django.setup()
    sql("CREATE TABLE account AS SELECT unnest(ARRAY['a', 'b']) AS name, 0 AS balance")
    sql("CREATE TABLE entry (name text)")
    with fencelock.connect(request.getfixturevalue(request.param)) as client:
        yield client
    connection.close()


def sql(statement: str, *values: object) -> int:
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return int(cursor.fetchone()[0]) if cursor.description else 0


def eventually(condition: Callable[[], object]) -> None:
    until = time.monotonic() + HANG_LIMIT
    while not condition():
        assert time.monotonic() < until
        time.sleep(0.01)


def is_row_awaited() -> bool:
    return (
        sql("SELECT count(*) FROM pg_locks WHERE pg_backend_pid() = ANY(pg_blocking_pids(pid))") > 0
    )


def read(name: str) -> int:
    return sql("SELECT balance FROM account WHERE name = %s", name)


def write(name: str, balance: int) -> None:
    sql("UPDATE account SET balance = %s WHERE name = %s", balance, name)


def save(name: str) -> None:
    write(name, read(name) + 1)


def increment(name: str) -> None:
    sql("UPDATE account SET balance = balance + 1 WHERE name = %s", name)


def audit(name: str) -> None:
    read(name)
    sql("INSERT INTO entry VALUES (%s)", name)


def book(name: str) -> None:
    if not sql("SELECT count(*) FROM entry WHERE name = %s", name):
        audit(name)


class Requests:
    """The requests of one program. The first one starts the second."""

    def __init__(self, client: fencelock.Client, work: Work, **options: Any) -> None:
        self.client, self.work = client, work
        self.locked = functools.partial(client.locked, "{name}", ttl=600, **options)
        self.call = self.locked()(work)
        self.commits: list[Future[bool]] = []

    def start(self, view: Callable[[], object]) -> None:
        commit: Future[bool] = Future()

        def serve() -> None:
            try:
                with contextlib.closing(connection), transaction.atomic():
                    view()
            except (fencelock.WouldDeadlockError, fencelock.LockLostError):
                commit.set_result(False)
            except Exception as error:
                commit.set_exception(error)
            else:
                commit.set_result(True)

        self.commits.append(commit)
        threading.Thread(target=serve, daemon=True).start()

    def start_rival(self, view: Callable[[], object] | None = None) -> None:
        self.start(view or (lambda: self.call("a")))
        self.let_rival_run()

    def let_rival_run(self) -> None:
        rival = self.commits[1]
        eventually(lambda: rival.done() or is_row_awaited() or self.client.inspect("a").waiters)

    def wait_for_b(self, seconds: int) -> None:
        holder = self.client.lock("b", ttl=600).acquire()

        def tick() -> bool:
            if clock.now == seconds and holder.is_held():
                holder.release()
            return holder.is_held()

        clock.tick = tick
        with contextlib.ExitStack() as stack:
            stack.push(holder)
            self.call("b")


def ordered(requests: Requests) -> None:
    requests.call("a")
    requests.start_rival()
    requests.wait_for_b(9)
    requests.let_rival_run()


def ordered_caller_saves(requests: Requests) -> None:
    locked_read = requests.locked()(read)
    balance = locked_read("a")
    requests.start_rival(lambda: write("a", locked_read("a") + 1))
    requests.wait_for_b(9)
    requests.let_rival_run()
    write("a", balance + 1)


def long_wait_alone(requests: Requests) -> None:
    requests.call("a")
    requests.wait_for_b(25)


def crossed(requests: Requests) -> None:
    requests.call("a")
    requests.start_rival(lambda: (requests.call("b"), requests.call("a")))
    clock.tick = lambda: clock.now < 10 or is_row_awaited()
    requests.call("b")


def then_plain(requests: Requests) -> None:
    requests.call("a")
    requests.start_rival()
    with requests.client.lock("a"):
        pass
    requests.let_rival_run()


def then_plain_alone(requests: Requests) -> None:
    requests.call("a")
    with requests.client.lock("a"):
        pass


def slow_commit_alone(requests: Requests) -> None:
    requests.locked(max_hold=3)(requests.work)("a")
    eventually(lambda: not requests.client.inspect("a").holders)


def slow_commit(requests: Requests) -> None:
    slow_commit_alone(requests)
    requests.start_rival()


# The first request, its work and timeout, and the ends by default and with `until_commit=True`.
PROGRAMS = [
    (ordered, save, 600, "commit", "commit"),
    (ordered, save, None, "commit", "commit"),
    (ordered, book, 600, "commit", "commit"),
    (ordered, increment, 600, "commit", "commit"),
    (ordered_caller_saves, save, 600, "commit", "commit"),
    (long_wait_alone, save, None, "commit", "rollback"),
    (crossed, read, None, "commit", "rollback"),
    (crossed, audit, None, "commit", "rollback"),
    (crossed, audit, 600, "commit", "rollback"),
    (crossed, book, None, "wrong", "rollback"),
    (crossed, save, None, "rollback", "rollback"),
    (then_plain, save, None, "commit", "commit"),
    (then_plain, book, None, "commit", "commit"),
    (then_plain, increment, None, "commit", "commit"),
    (then_plain_alone, save, None, "commit", "commit"),
    (slow_commit, save, None, "wrong", "rollback"),
    (slow_commit, book, None, "wrong", "rollback"),
    (slow_commit, increment, None, "commit", "rollback"),
    (slow_commit_alone, save, None, "commit", "rollback"),
]


@pytest.mark.parametrize("until_commit", [None, True])
@pytest.mark.parametrize(
    "program", PROGRAMS, ids=lambda one: f"{one[0].__name__}-{one[1].__name__}-{one[2]}"
)
def test_requests_end_as_documented(
    client: fencelock.Client,
    caplog: pytest.LogCaptureFixture,
    program: tuple[Callable[[Requests], None], Work, int | None, str, str],
    until_commit: bool | None,
) -> None:
    view, work, timeout, *ends = program
    requests = Requests(client, work, timeout=timeout, until_commit=until_commit)
    requests.start(lambda: view(requests))
    commits = [commit.result(HANG_LIMIT) for commit in requests.commits]
    is_wrong = work in (save, increment) and read("a") != sum(commits)
    is_wrong |= work is book and sql("SELECT count(*) - count(DISTINCT name) FROM entry") > 0
    end = "wrong" if is_wrong else "commit" if commits[0] else "rollback"
    assert end == ends[bool(until_commit)]
    assert all(commits[1:])
    assert not is_wrong or "until_commit=True" in caplog.text
    assert not client.inspect("a").holders
