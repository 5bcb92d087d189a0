"""Times pairs in a program with a framework: frameworks_py.py FRAMEWORK URL ROUNDS.

It prints a JSON object with each row's median time and CPU time for one call, in µs.
"""

# Django comes without types.
# mypy: disable-error-code="import-untyped"

import asyncio
import json
import random
import statistics
import sys
import time
import uuid
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import Any

import fencelock
import valkey
import valkey.asyncio

CALLS = 200
"""The calls in one turn."""

type Begin = Callable[[], AbstractContextManager[object]]
type Turn = Callable[[list[str]], object]


def load_django() -> tuple[Begin, Callable[[], object]]:
    import django
    from django.conf import settings
    from django.db import connection, transaction

    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
    settings.configure(DATABASES={"default": database})
    django.setup()
    connection.cursor().execute("CREATE TABLE entry (id)")
    return transaction.atomic, lambda: connection.cursor().execute("INSERT INTO entry VALUES (1)")


def load_sqlalchemy() -> tuple[Begin, Callable[[], object]]:
    from sqlalchemy import create_engine, orm, text

    session = orm.Session(create_engine("sqlite://"))
    with session.begin():
        session.execute(text("CREATE TABLE entry (id)"))
    return session.begin, partial(session.execute, text("INSERT INTO entry VALUES (1)"))


def take(lock: Callable[[str], Any], names: list[str]) -> None:
    for name in names:
        with lock(name):
            pass


async def take_async(lock: Callable[[str], Any], names: list[str]) -> None:
    for name in names:
        async with lock(name):
            pass


def measure(turns: dict[str, Turn], rounds: int) -> dict[str, list[float]]:
    samples: dict[str, list[tuple[float, float]]] = {row: [] for row in turns}
    for _ in range(rounds + 1):
        for row in random.sample(list(turns), len(turns)):
            names = [uuid.uuid4().hex for _ in range(CALLS)]
            began, cpu = time.perf_counter(), time.process_time()
            turns[row](names)
            samples[row].append((time.perf_counter() - began, time.process_time() - cpu))
    # The first round only warms up.
    return {
        row: [statistics.median(times) / CALLS * 1e6 for times in zip(*found[1:], strict=True)]
        for row, found in samples.items()
    }


def main(framework: str, url: str, rounds: int) -> None:
    def write(lock: Callable[[str], Any], names: list[str]) -> None:
        for name in names:
            with begin(), lock(name):
                insert()

    def run_async(lock: Callable[[str], Any], names: list[str]) -> None:
        runner.run(take_async(lock, names))

    figures = {}
    turns: dict[str, Turn] = {}
    if load := {"django": load_django, "sqlalchemy": load_sqlalchemy}.get(framework):
        begin, insert = load()
        turns["transaction"] = partial(write, nullcontext)
        # The hooks attach at the first use of fencelock's API.
        figures["without hooks"] = measure(turns, rounds)["transaction"]
    peer, async_peer = valkey.Valkey.from_url(url), valkey.asyncio.Valkey.from_url(url)
    with asyncio.Runner() as runner, fencelock.connect(url) as client:
        async_client = fencelock.aio.connect(url, lazy=True)
        locks: dict[str, tuple[Any, Any]] = {
            "fencelock": (client.lock, async_client.lock),
            "valkey-py": (partial(peer.lock, timeout=10), partial(async_peer.lock, timeout=10)),
        }
        for library, (lock, async_lock) in locks.items():
            turns[f"{library}: with"] = partial(take, lock)
            turns[f"{library}: async with"] = partial(run_async, async_lock)
            if load:
                turns[f"{library}: inside"] = partial(write, lock)
        figures |= measure(turns, rounds)
        runner.run(async_client.close())
        runner.run(async_peer.aclose())
    print(json.dumps(figures))


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], int(sys.argv[3]))
