"""Calls the functions of one recipe for test_recipes.py: `recipe_worker.py MODULE [transaction]`.

Each line of input is a call: the function's name and its arguments, in JSON. An argument such as
"@compute" stands for a callback, which reports its arguments and waits for the test's answer. Each
line of output is an event: a callback's name, "returned" or "raised", and its values.
recipe_worker.mjs does the same in Node. With `transaction`, each call is inside one of SQLAlchemy.
"""

import asyncio
import importlib
import inspect
import json
import select
import sys
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

import fencelock

# The connection whose transaction surrounds the current call, if one does.
DATABASE: ContextVar[Any] = ContextVar("database", default=None)
# These callbacks do the program's own work, and so use that transaction under the lock.
QUERYING = {"apply", "compute", "handle", "job"}


def report(*event: object) -> None:
    print(json.dumps(event), flush=True)


def ask(name: str, *arguments: object) -> object:
    if name in QUERYING and (connection := DATABASE.get()):
        connection.exec_driver_sql("SELECT * FROM entry")
    leases = [one for one in arguments if isinstance(one, fencelock.Lease)]
    report(name, *(one for one in arguments if one not in leases))
    if "gevent" in sys.modules:
        # A read of the standard input would block all greenlets.
        select.select([sys.stdin], [], [])
    action, value = json.loads(sys.stdin.readline())
    if action == "raise":
        raise RuntimeError(value)
    if action == "return after loss":
        lost = threading.Event()
        leases[0].on_lost(lambda _: lost.set())
        lost.wait()
    return value


def ask_before_next_release() -> None:
    release = fencelock.Lease.release

    def ask_and_release(lease: fencelock.Lease) -> None:
        fencelock.Lease.release = release  # type: ignore[method-assign]
        ask("release")
        release(lease)

    fencelock.Lease.release = ask_and_release  # type: ignore[method-assign,assignment]


def to_argument(value: Any) -> Any:
    return partial(ask, value[1:]) if isinstance(value, str) and value.startswith("@") else value


def set_clock(seconds: float) -> None:
    time.time = lambda: seconds


@contextmanager
def transaction_if_asked() -> Iterator[None]:
    if "transaction" not in sys.argv:
        yield
        return
    # Imported here, so that the other workers start sooner.
    import sqlalchemy

    # In asyncio, the callbacks run in another thread.
    options = {"check_same_thread": False}
    engine = sqlalchemy.create_engine(
        "sqlite://", poolclass=sqlalchemy.NullPool, connect_args=options
    )
    with engine.begin() as connection, DATABASE.set(connection):
        connection.exec_driver_sql("CREATE TABLE entry (id)")
        yield


async def call_async(function: Any, *arguments: Any) -> object:
    """Awaits a function. Its callbacks run in the default executor, which waiters must not fill."""
    with transaction_if_asked():
        return await function(
            *(partial(asyncio.to_thread, one) if callable(one) else one for one in arguments)
        )


def main(module: str) -> None:
    loop = asyncio.new_event_loop()

    def call(name: str, *arguments: object) -> object:
        if inspect.iscoroutinefunction(function := functions[name]):
            return loop.run_until_complete(call_async(function, *arguments))
        with transaction_if_asked():
            return function(*arguments)

    def call_together(count: int, name: str, *arguments: Any) -> Counter[str]:
        """Makes concurrent calls that end with a callback, and counts their results and errors."""
        calls: list[Any]
        if inspect.iscoroutinefunction(function := functions[name]):
            calls = [loop.create_task(call_async(function, *arguments)) for _ in range(count)]
            loop.run_until_complete(asyncio.wait(calls))
        else:
            all_started = threading.Event()

            def ask_when_all_started() -> object:
                all_started.wait()
                return callback()

            *values, callback = arguments
            values.append(ask_when_all_started)
            with ThreadPoolExecutor(count) as pool:
                calls = [pool.submit(function, *values) for _ in range(count)]
                all_started.set()
        return Counter(str(one.exception() or one.result()) for one in calls)

    functions: dict[str, Any] = vars(importlib.import_module(module)) | {
        "ask_before_next_release": ask_before_next_release,
        "call_together": call_together,
        "set_clock": set_clock,
    }
    while line := sys.stdin.readline():
        name, *arguments = json.loads(line)
        try:
            report("returned", call(name, *map(to_argument, arguments)))
        except Exception as error:
            print(repr(error), file=sys.stderr)
            report("raised", type(error).__name__)


if __name__ == "__main__":
    main(sys.argv[1])
