"""Measures each lock kind's server cost, before and while a long transaction keeps dead rows."""

import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import fencelock

from harness.postgres.server import Postgres

# Performs the given number of acquires and releases.
Rounds = Callable[[int], None]
Workload = Callable[[fencelock.Client], AbstractContextManager[Rounds]]


def _repeat(lock: fencelock.Lock, count: int, hold_s: float = 0) -> None:
    for _ in range(count):
        with lock.acquire():
            time.sleep(hold_s)


@contextmanager
def _plain(client: fencelock.Client) -> Iterator[Rounds]:
    yield lambda count: _repeat(client.lock("a"), count)


@contextmanager
def _hand_overs(client: fencelock.Client) -> Iterator[Rounds]:
    def rounds(count: int) -> None:
        # With four threads, the queue is never empty.
        with ThreadPoolExecutor(4) as pool:
            list(pool.map(lambda _: _repeat(client.lock("a"), count // 4, 0.001), range(4)))

    yield rounds


@contextmanager
def _readers(client: fencelock.Client) -> Iterator[Rounds]:
    with client.lock("a", shared=True).acquire():
        yield lambda count: _repeat(client.lock("a", shared=True), count)


@contextmanager
def _semaphore(client: fencelock.Client) -> Iterator[Rounds]:
    with client.lock("a", slots=4).acquire():
        yield lambda count: _repeat(client.lock("a", slots=4), count)


WORKLOADS: dict[str, Workload] = {
    "a free lock": _plain,
    "a hand-over": _hand_overs,
    "a reader beside one that stays": _readers,
    "a slot beside one that stays taken": _semaphore,
}


def measure(server: Postgres, workload: Workload, timed: int, between: int) -> tuple[float, float]:
    """Returns the server's CPU ns per round: normally, and `between` rounds into a transaction."""
    url = server.new_database()
    with fencelock.connect(url) as client, workload(client) as rounds:
        rounds(timed)
        sessions = f"SELECT pid FROM pg_stat_activity WHERE datname = '{url.rpartition('/')[2]}'"
        stats = [Path(f"/proc/{pid}/schedstat") for pid in server.sql(sessions).split()]

        def used() -> int:
            return sum(int(stat.read_text().split()[0]) for stat in stats)

        def cost() -> float:
            before = used()
            rounds(timed)
            return (used() - before) / timed

        usual = cost()
        with server.open_transaction(url):
            rounds(between)
            return usual, cost()
