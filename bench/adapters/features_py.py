"""fencelock's blocking API for bench/features.py: `features_py.py FOLDER URL`."""

import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from typing import Any

import fencelock
from py_serve import now_ns, say

Operation = Callable[[], object]
Prepare = Callable[[str, int], Operation]
"""Gets a caller's name and the size."""

FOLDER, URL = sys.argv[1:]
client = fencelock.connect(URL)
other = fencelock.connect(URL)
turn = ExitStack()
"""Ends what the present turn has prepared."""


class Measured(int):
    """The ns that an operation reports in place of its whole duration."""


def nothing() -> None:
    pass


def expect(call: Operation, wanted: object) -> Operation:
    def run() -> None:
        result = call()
        assert result == wanted, f"got {result!r} instead of {wanted!r}"

    return run


def number(name: str, size: int) -> list[str]:
    return [f"{name}-{i:04}" for i in range(size)]


def hold(owner: fencelock.Client, name: str, **options: Any) -> fencelock.Lease:
    lease = owner.lock(name, **options).acquire()
    turn.callback(lease.release)
    return lease


def hold_all(owner: fencelock.Client, names: list[str]) -> fencelock.Leases:
    leases = owner.lock_all(names).acquire()
    turn.callback(leases.release)
    return leases


def run_pair(name: str, **options: Any) -> None:
    with client.lock(name, **options):
        pass


def pair(name: str, size: int, **options: Any) -> Operation:
    return partial(run_pair, name, **options)


def try_taken(name: str, size: int) -> Operation:
    hold(other, name)
    return expect(client.lock(name).try_acquire, None)


def hand_off(name: str, size: int, **options: Any) -> Operation:
    pool = start_threads(size)

    def wait() -> int:
        with client.lock(name, **options):
            return now_ns()

    def run() -> Measured:
        lease = other.lock(name).acquire()
        waiters = [pool.submit(wait) for _ in range(size)]
        while other.inspect(name).waiters < size and not any(w.done() for w in waiters):
            time.sleep(0.002)
        # A waiter is in the queue a moment before it begins to sleep.
        time.sleep(0.002)
        released = now_ns()
        lease.release()
        acquired = [waiter.result() for waiter in waiters]
        assert min(acquired) > released, "two holders overlapped"
        return Measured(max(acquired) - released)

    return run


def pair_beside(name: str, size: int, **options: Any) -> Operation:
    for _ in range(size):
        hold(other, name, **options)
    return pair(name, size, **options)


def set_pair(name: str, size: int, **options: Any) -> Operation:
    names = number(name, size)

    def run() -> None:
        with client.lock_all(client.lock(one, **options) for one in names):
            pass

    return run


def set_taken(name: str, size: int) -> Operation:
    names = number(name, size)
    hold(other, names[-1])

    def run() -> Measured:
        begun = now_ns()
        assert client.lock_all(names).try_acquire() is None
        took = now_ns() - begun
        # The try releases its locks in the background, so the next try could stop at one of them.
        client.lock_all(names[:-1]).acquire().release()
        return Measured(took)

    return run


def renewal(name: str, size: int) -> Operation:
    leases = [hold(client, one, ttl=3) for one in number(name, size)]

    def run() -> Measured:
        begun = time.process_time_ns()
        time.sleep(1)
        took = time.process_time_ns() - begun
        assert all(lease.is_held() for lease in leases), "a lease was lost"
        return Measured(took)

    return run


def repeated_job(call: Operation) -> Operation:
    call()
    return expect(call, False)


def campaign(name: str, size: int) -> Operation:
    return lambda: client.election(name).campaign().release()


def look_up(name: str, call: Operation) -> Operation:
    hold(other, name)
    return expect(lambda: bool(call()), True)


def detach(name: str, size: int) -> Operation:
    return lambda: other.adopt(client.lock(name).acquire().detach()).release()


def inspect_readers(name: str, size: int) -> Operation:
    for _ in range(size):
        hold(other, name, shared=True)
    return expect(lambda: len(client.inspect(name).holders), min(size, 100))


def listing(name: str, size: int, held: int) -> Operation:
    names = number(name, size)
    other.lock_all(names).acquire().release()
    hold_all(other, names[:held])
    return expect(lambda: len(client.list(f"{name}-*")), held)


def force_release(name: str, size: int) -> Operation:
    def run() -> None:
        lease = client.lock(name).acquire()
        assert other.force_release(name)
        with suppress(fencelock.LockLostError):
            lease.release()

    return run


def fenced(held: fencelock.Lease | fencelock.Leases, commands: int) -> Operation:
    import redis

    data = turn.enter_context(redis.Redis.from_url(URL))
    data.ping()  # Connects, so that this is not timed.
    return lambda: fencelock.fenced(data, held).run(*[("SET", "data", "1")] * commands)


def fenced_set(name: str, size: int) -> Operation:
    leases = hold_all(client, number(name, size))
    if URL.startswith("redis:"):
        return fenced(leases, 1)
    import psycopg

    database = turn.enter_context(psycopg.connect(URL, autocommit=True))
    check = "SELECT fencelock.check(n, f) FROM unnest(%s::text[], %s::bigint[]) AS lease(n, f)"
    arguments = [[lease.name for lease in leases], [lease.fence for lease in leases]]
    database.execute(check, arguments)  # A session's first call compiles the function.
    return lambda: database.execute(check, arguments)


def fenced_file(name: str, size: int) -> Operation:
    lease = hold(client, name)
    content = bytes(size * 1000)
    return lambda: fencelock.FencedFile(f"{FOLDER}/{name}", lease).replace(content)


def transaction(name: str, size: int) -> Operation:
    from sqlalchemy import create_engine, text
    from sqlalchemy.orm import Session

    engine = create_engine("sqlite://")
    turn.callback(engine.dispose)
    with engine.begin() as connection:
        connection.execute(text("CREATE TABLE sale (id INTEGER)"))
    names = number(name, size)

    def run(is_checked: bool = False) -> None:
        with Session(engine) as session:
            session.execute(text("INSERT INTO sale VALUES (1)"))
            for one in names:
                with client.lock(one):
                    session.connection()
            assert not is_checked or other.inspect(names[0]).holders, "the lock was not kept"
            session.commit()

    run(is_checked=True)
    return run


def connect(name: str, size: int) -> Operation:
    def run() -> None:
        with fencelock.connect(URL) as new, new.lock(name):
            pass

    return run


def close(name: str, size: int) -> Operation:
    def run() -> Measured:
        new = fencelock.connect(URL)
        leases = [new.lock(one).acquire() for one in number(name, size)]
        begun = now_ns()
        new.close()
        took = now_ns() - begun
        assert not leases[0].is_held()
        return Measured(took)

    return run


FEATURES: dict[str, Prepare] = {
    "pair": pair,
    "new_name": lambda name, _: lambda: run_pair(f"{name}-{now_ns()}"),
    "unconfirmed": partial(pair, confirm_release=False),
    "long_ttl": partial(pair, ttl=60),
    "linger": lambda name, size: pair(name.rpartition("-")[0], size, linger=0.02),
    "try_taken": try_taken,
    "hand_off": hand_off,
    "hand_off_readers": partial(hand_off, shared=True),
    "reader": partial(pair_beside, shared=True),
    "slot": partial(pair_beside, slots=1024),
    "set": set_pair,
    "set_of_readers": partial(set_pair, shared=True),
    "set_of_slots": partial(set_pair, slots=4),
    "set_taken": set_taken,
    "extend": lambda name, _: hold(client, name).renew,
    "renewal": renewal,
    "once": lambda name, _: expect(lambda: client.once(name, str(now_ns()), nothing), True),
    "once_done": lambda name, _: repeated_job(lambda: client.once(name, "tick", nothing)),
    "every": lambda name, _: expect(
        lambda: client.every(f"{name}-{now_ns()}", 3600, nothing), True
    ),
    "every_not_due": lambda name, _: repeated_job(lambda: client.every(name, 3600, nothing)),
    "campaign": campaign,
    "leader": lambda name, _: look_up(name, client.election(name).leader),
    "watch": lambda name, _: look_up(name, lambda: next(client.election(name).watch())),
    "detach": detach,
    "inspect": lambda name, _: look_up(name, lambda: client.inspect(name).holders),
    "inspect_readers": inspect_readers,
    "list": lambda name, size: listing(name, size, held=size),
    "list_released": partial(listing, held=1),
    "force_release": force_release,
    "fenced": lambda name, size: fenced(hold(client, name), size),
    "fenced_set": fenced_set,
    "fenced_file": fenced_file,
    "transaction": transaction,
    "connect": connect,
    "close": close,
}


def start_threads(count: int) -> ThreadPoolExecutor:
    """Returns a pool whose threads all exist, so that their start is not timed."""
    pool = ThreadPoolExecutor(count)
    # After a failure, a waiter may never return.
    turn.callback(pool.shutdown, wait=False)
    barrier = threading.Barrier(count)
    list(pool.map(lambda _: barrier.wait(), range(count)))
    return pool


def run_together(operations: list[Operation]) -> Operation:
    pool = start_threads(len(operations))
    return lambda: list(pool.map(lambda operation: operation(), operations))


def run_turn(feature: str, name: str, size: str, callers: str, ms: str) -> list[int]:
    samples: list[int] = []
    with turn:
        operations = [FEATURES[feature](one, int(size)) for one in number(name, int(callers))]
        run = operations[0] if len(operations) == 1 else run_together(operations)
        until = now_ns() + int(ms) * 10**6
        while not samples or now_ns() < until:
            begun = now_ns()
            result = run()
            took = now_ns() - begun
            samples.append(result if isinstance(result, Measured) else took)
    return samples


with client, other:
    for line in sys.stdin:
        say("ok", *([] if line == "hello\n" else run_turn(*line.split())))
