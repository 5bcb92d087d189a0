"""Interprets the table of conformance/transactions in Python. Its README describes the statements.

The interpreter is written as coroutines. With a synchronous framework they never suspend, so
`finish` runs them without an event loop.
"""

import asyncio
import contextvars
import inspect
import time
import uuid
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

import fencelock
import fencelock.aio
import psycopg
from pages import ROOT
from programs import HANG_LIMIT

TABLES = """
CREATE TABLE IF NOT EXISTS entry (program text, id serial);
CREATE TABLE IF NOT EXISTS counter (program text, value int)
"""


@dataclass
class Statement:
    verb: str
    words: list[str]
    body: list[Statement] = field(default_factory=list)


def read_programs() -> list[Statement]:
    bodies: list[list[Statement]] = [[]]
    for line in (ROOT / "conformance/transactions/programs.txt").read_text().splitlines():
        verb, *words = line.split() or ["#"]
        if verb == "}":
            bodies.pop()
        elif not verb.startswith("#"):
            bodies[-1].append(statement := Statement(verb, [one for one in words if one != "{"]))
            if words[-1:] == ["{"]:
                bodies.append(statement.body)
    return bodies[0]


class Framework(Protocol):
    """The transactions of one framework. `handle` is what `begin` has given."""

    is_async: bool

    def begin(self) -> AbstractAsyncContextManager[Any]: ...
    def savepoint(self, handle: Any) -> AbstractAsyncContextManager[Any]: ...
    def after_commit(self, handle: Any, hook: Callable[[], None]) -> None: ...
    async def execute(self, handle: Any, sql: str) -> Any: ...
    async def insert(self, handle: Any, program: str) -> None: ...


class RaisedError(Exception):
    kind = "raised"


def finish[T](coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise AssertionError("a synchronous program has suspended")


async def result_of(value: Any) -> Any:
    return await value if inspect.isawaitable(value) else value


@asynccontextmanager
async def entered(manager: Any) -> AsyncIterator[Any]:
    """Enters a context manager of either kind."""
    if hasattr(type(manager), "__aexit__"):
        async with manager as value:
            yield value
    else:
        with manager as value:
            yield value


@dataclass
class Run:
    """One run of a program. A body with another transaction or client gets a shallow copy."""

    framework: Framework
    url: str
    client: Any
    other: fencelock.Client
    reader: psycopg.Connection[Any]
    handle: Any = None
    id: str = field(default_factory=lambda: uuid.uuid4().hex)
    leases: defaultdict[str, list[Any]] = field(default_factory=lambda: defaultdict(list))
    counts: Counter[str] = field(default_factory=Counter)

    @property
    def api(self) -> Any:
        return fencelock.aio if self.framework.is_async else fencelock

    def name(self, word: str) -> str:
        return f"{self.id}-{word}"

    def function(self, run: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], object]:
        return run if self.framework.is_async else lambda: finish(run())

    async def start(self, program: Statement) -> None:
        self.reader.execute("INSERT INTO counter VALUES (%s, 0)", [self.id])
        await self.do_own_client(program.body)

    async def run(self, body: list[Statement]) -> None:
        for statement in body:
            do: Callable[..., Awaitable[None]] = getattr(self, f"do_{statement.verb}")
            await do(statement.body, *statement.words)

    async def do_transaction(self, body: list[Statement]) -> None:
        async with self.framework.begin() as handle:
            await replace(self, handle=handle).run(body)

    async def do_savepoint(self, body: list[Statement]) -> None:
        async with self.framework.savepoint(self.handle):
            await self.run(body)

    async def do_after_commit(self, body: list[Statement]) -> None:
        def hook() -> None:
            finish(self.run(body))
            self.counts["hooks"] += 1

        self.framework.after_commit(self.handle, hook)

    async def do_write(self, _body: object) -> None:
        if self.handle is None:
            await self.do_transaction([Statement("write", [])])
        else:
            await self.framework.insert(self.handle, self.id)

    async def do_increment(self, _body: object) -> None:
        where = f"WHERE program = '{self.id}'"
        value = await self.framework.execute(self.handle, f"SELECT value FROM counter {where}")
        await self.framework.execute(self.handle, f"UPDATE counter SET value = {value + 1} {where}")

    async def do_lock(self, body: list[Statement], word: str, *given: str) -> None:
        options: dict[str, Any] = {}
        for option, _, value in (one.partition("=") for one in given):
            if value.isdigit():
                options[option] = int(value) if option == "slots" else int(value) / 1000
            else:
                options[option] = value != "false"
        timeout = options.pop("timeout", None)
        lock = self.client.lock(self.name(word), **options)
        async with entered(lock if timeout is None else lock.acquire(timeout)) as lease:
            self.leases[word].append(lease)
            await self.run(body)

    async def do_decorated(self, body: list[Statement], word: str) -> None:
        async def work() -> None:
            self.leases[word].append(self.api.current_lease())
            await self.run(body)

        await result_of(self.client.locked(self.name(word))(self.function(work))())

    async def do_acquire(self, _body: object, word: str) -> None:
        self.leases[word].append(await result_of(self.client.lock(self.name(word)).acquire()))

    async def do_release(self, _body: object, word: str) -> None:
        await result_of(self.leases[word][-1].release())

    async def do_detach(self, _body: object, word: str) -> None:
        await result_of(self.leases[word][-1].detach())

    async def do_lock_all(self, body: list[Statement], *words: str) -> None:
        async with entered(self.client.lock_all(map(self.name, words))) as leases:
            assert [lease.name for lease in leases] == list(map(self.name, words))
            for word, lease in zip(words, leases, strict=True):
                self.leases[word].append(lease)
            await self.run(body)

    def job(self, body: list[Statement], word: str) -> Callable[[], object]:
        async def work() -> None:
            self.counts[f"runs of {word}"] += 1
            await self.run(body)

        return self.function(work)

    async def do_once(self, body: list[Statement], word: str) -> None:
        await result_of(self.client.once(self.name(word), "tick", self.job(body, word)))

    async def do_every(self, body: list[Statement], word: str) -> None:
        await result_of(self.client.every(self.name(word), 3600, self.job(body, word)))

    async def do_own_client(self, body: list[Statement]) -> None:
        async with entered(self.api.connect(self.url, response_timeout=HANG_LIMIT)) as client:
            await replace(self, client=client).run(body)

    async def do_threads(self, body: list[Statement], count: str) -> None:
        # They inherit the context, which must not put them inside this transaction.
        runs = [replace(self, handle=None).run(body) for _ in range(int(count))]
        if self.framework.is_async:
            await asyncio.gather(*runs)
            return
        with ThreadPoolExecutor(len(runs)) as pool:
            for end in [pool.submit(contextvars.copy_context().run, finish, one) for one in runs]:
                end.result()

    async def do_raise(self, _body: object) -> None:
        raise RaisedError

    async def do_force_release(self, _body: object, word: str) -> None:
        assert self.other.force_release(self.name(word))

    async def do_await_free(self, _body: object, word: str) -> None:
        deadline = time.monotonic() + HANG_LIMIT
        while not self.is_free(word):
            assert time.monotonic() < deadline, f"{word} stays taken"
            await result_of((asyncio.sleep if self.framework.is_async else time.sleep)(0.02))

    async def do_fails(self, body: list[Statement], kind: str, *words: str) -> None:
        try:
            await self.run(body)
        except (fencelock.FencelockError, RaisedError) as error:
            raised = error
        else:
            raise AssertionError(f"the body has not raised {kind}")
        assert raised.kind == kind, raised
        for word in words:
            assert (self.name(word[1:]) if word.startswith("@") else word) in str(raised)

    def is_free(self, word: str) -> bool:
        return not self.other.inspect(self.name(word)).holders

    async def do_taken(self, _body: object, *words: str) -> None:
        assert [word for word in words if self.is_free(word)] == []

    async def do_free(self, _body: object, *words: str) -> None:
        assert [word for word in words if not self.is_free(word)] == []

    async def do_rows(self, _body: object, count: str) -> None:
        rows = self.reader.execute("SELECT FROM entry WHERE program = %s", [self.id])
        assert rows.rowcount == int(count)

    async def do_counter(self, _body: object, value: str) -> None:
        rows = self.reader.execute("SELECT value FROM counter WHERE program = %s", [self.id])
        assert rows.fetchall() == [(int(value),)]

    async def do_fences(self, _body: object, word: str, count: str) -> None:
        assert len({lease.fence for lease in self.leases[word]}) == int(count)

    async def do_runs(self, _body: object, word: str, count: str) -> None:
        assert self.counts[f"runs of {word}"] == int(count)

    async def do_hooks(self, _body: object, count: str) -> None:
        assert self.counts["hooks"] == int(count)
