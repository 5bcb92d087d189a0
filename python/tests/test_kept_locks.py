"""How a transaction of Django shares the locks that it keeps, and when it gives them up."""

from __future__ import annotations

import contextvars
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing
from typing import Any

import pytest
from django.db import connection, transaction

import fencelock
from conftest import HANG_LIMIT, Server, eventually, paused_until_ended
from django_project import committed as committed
from django_project import database as database
from django_project import is_taken, pay_with_lease
from fencelock._scopes import _stalled_waits
from fencelock._scopes._commits import open_transaction

pytestmark = pytest.mark.unix("Django is tested on Unix")

Log = pytest.LogCaptureFixture


class Wait:
    """A wait for the lock `b` in simulated time, with made-up results of its lookups."""

    def __init__(self, client: fencelock.Client) -> None:
        self.client, self.now, self.holder = client, 0.0, "first"
        self.wanted, self.is_down = {"a"}, False
        self.awaited: int | None = 0
        self.next_lookup_time = 0.0
        self.fence = 1

    def inspect(self, lock: fencelock.Lock) -> fencelock.Inspection:
        if self.is_down:
            raise fencelock.UnavailableError
        self.now, self.next_lookup_time = self.now + self.next_lookup_time, 0
        holder = fencelock.Holder(self.holder, self.holder == "foreign", self.fence, 1, 1, "")
        return fencelock.Inspection(lock.name, holder, int(lock.name in self.wanted))

    def begin(self, timeout: float | None = None) -> None:
        opened = open_transaction()
        assert opened
        watch = opened.watch_wait(self.client.lock("b"), timeout, lambda: self.awaited)
        self.due, self.check = watch or (float("inf"), float)

    def until(self, end: float) -> None:
        while self.due <= end:
            self.now = self.due
            delay = self.check()
            self.due = self.now + delay


@pytest.fixture
def wait(client: fencelock.Client, monkeypatch: pytest.MonkeyPatch) -> Iterator[Wait]:
    wait = Wait(client)
    monkeypatch.setattr(_stalled_waits, "monotonic", lambda: wait.now)
    monkeypatch.setattr(_stalled_waits, "_inspect", wait.inspect)
    with transaction.atomic():
        yield wait


def keep(client: fencelock.Client, name: str = "a", **options: Any) -> fencelock.Lease:
    return client.locked(name, ttl=600, **options)(pay_with_lease)()


@pytest.mark.parametrize(("timeout", "stall"), [(None, 10), (60, 10), (5, 4), (1.25, 1)])
def test_a_stall_releases_only_wanted_locks(
    wait: Wait, caplog: Log, timeout: float | None, stall: float
) -> None:
    wanted, other = keep(wait.client), keep(wait.client, "c")
    wait.begin(timeout)
    wait.until(stall - 0.01)
    assert (wanted.is_held(), caplog.text) == (True, "")
    wait.until(stall)
    assert (wanted.is_held(), other.is_held()) == (False, True)
    assert "until_commit=True" in caplog.text
    assert ("give the lock a timeout" in caplog.text) == (timeout is None)
    wait.until(timeout or 19)
    if timeout is None:
        with pytest.raises(fencelock.WouldDeadlockError, match="a row of this transaction"):
            wait.until(20)


def test_a_wait_is_watched_through_an_outage_and_a_moving_queue(wait: Wait) -> None:
    lease = keep(wait.client)
    wait.begin()
    for turn in range(1, 9):
        wait.holder, wait.is_down = str(turn), turn < 3
        wait.until(9 * turn)
    assert lease.is_held()
    wait.until(74)
    assert not lease.is_held()


@pytest.mark.parametrize("slow_at", [1, 2])
def test_one_slow_lookup_is_no_stall(wait: Wait, slow_at: int) -> None:
    keep(wait.client, until_commit=True)
    wait.begin(60)
    wait.until(slow_at - 1)
    wait.next_lookup_time = 20
    wait.until(slow_at)
    with pytest.raises(fencelock.WouldDeadlockError):
        wait.until(31)


def test_holders_that_choose_one_token_are_a_moving_queue(wait: Wait) -> None:
    lease = keep(wait.client)
    wait.begin()
    for second in range(5, 60, 5):
        wait.until(second)
        wait.fence += 1
    assert lease.is_held()


def test_a_call_that_has_its_grant_is_not_stalled(wait: Wait) -> None:
    lease = keep(wait.client)
    wait.begin()
    wait.until(9)
    wait.awaited = None
    wait.until(60)
    assert lease.is_held()


@pytest.mark.parametrize("rival", ["late", "foreign"])
def test_a_stall_keeps_a_lock_until_it_may_be_wanted(wait: Wait, rival: str) -> None:
    lease, wait.wanted = keep(wait.client), set()
    wait.begin()
    wait.until(60)
    assert lease.is_held()
    wait.wanted, wait.holder = {"a"} if rival == "late" else set(), rival
    wait.until(71)
    assert not lease.is_held()


@pytest.mark.parametrize("timeout", [None, 60])
def test_a_stall_with_until_commit_is_an_error(wait: Wait, timeout: float | None) -> None:
    leases = keep(wait.client), keep(wait.client, "c", until_commit=True)
    wait.begin(timeout)
    wait.until(9)
    with pytest.raises(fencelock.WouldDeadlockError) as caught:
        wait.until(10)
    assert isinstance(caught.value, fencelock.AcquireTimeoutError) == (timeout is not None)
    assert all(lease.is_held() for lease in leases)


@pytest.mark.parametrize("timeout", [None, 5])
def test_without_kept_locks_only_an_endless_wait_is_logged(
    wait: Wait, caplog: Log, timeout: float | None
) -> None:
    wait.begin(timeout)
    wait.until(timeout or 60)
    assert caplog.text.count("may be a deadlock") == (timeout is None)


@pytest.mark.parametrize("until_commit", [None, True])
@pytest.mark.parametrize("how", ["acquire", "try", "all", "try all", "reader"])
def test_a_plain_acquire_shares_a_kept_lease(
    client: fencelock.Client, caplog: Log, how: str, until_commit: bool | None
) -> None:
    lock = client.lock("a", shared=how == "reader")
    both = client.lock_all([client.lock("b"), lock])
    takers = {"try": lock.try_acquire, "all": both.acquire, "try all": both.try_acquire}
    take: Any = takers.get(how, lock.acquire)
    with transaction.atomic():
        kept = keep(client, until_commit=until_commit)
        with take() as taken:
            lease = taken[1] if "all" in how else taken
            assert lease.is_held()
            assert client.lock("a").try_acquire() is None
            if how == "reader":
                lock.acquire(0).release()
        assert repr(lease) == f"<fencelock.Lease 'a' fence={kept.fence} released>"
        for call in (lease.check, lease.renew, lease.release, lease.detach):
            with pytest.raises(fencelock.NotHeldError):
                call()
        with fencelock.DistributedLock("a"):
            assert kept.is_held()
        assert keep(client) is kept
    assert (is_taken(client), client.inspect("b").holders, caplog.text) == (False, (), "")


@pytest.mark.parametrize("names", [["a"], ["a", "b"]])
def test_a_set_leaves_a_shared_lease_to_its_transaction(
    client: fencelock.Client, names: list[str]
) -> None:
    with transaction.atomic():
        kept = keep(client)
        leases = client.lock_all(names).acquire()
        assert leases.is_held()
        leases.release()
        assert (leases.is_held(), leases.remaining(), kept.is_held()) == (False, 0, True)
        for call in (leases.check, leases.release):
            with pytest.raises(fencelock.NotHeldError):
                call()
        assert not client.inspect("b").holders
    assert not is_taken(client)


def test_a_set_with_a_shared_lease_reports_its_first_loss(client: fencelock.Client) -> None:
    with pytest.raises(fencelock.LockLostError) as raised, transaction.atomic():
        keep(client)
        with client.lock_all(["a", "b", "c"]) as leases:
            for lease in (leases[2], leases[0]):
                client.force_release(lease.name)
                eventually(lease.lost_reason, "the loss")
    assert (raised.value.lock, client.inspect("b").holders) == ("c", ())


def test_a_shared_lease_may_outlast_the_transaction(client: fencelock.Client) -> None:
    with transaction.atomic():
        keep(client, max_hold=100)
        lease = client.lock("a").acquire()
    assert lease.remaining() > 100
    lease.release()
    assert not is_taken(client)


@pytest.mark.file
@pytest.mark.parametrize("until_commit", [None, True])
def test_a_thread_may_wait_for_a_shared_lease_that_another_can_release(
    client: fencelock.Client, until_commit: bool | None
) -> None:
    def is_refused() -> bool:
        with pytest.raises(fencelock.AcquireTimeoutError) as caught:
            client.lock("a").acquire(0.05)
        return isinstance(caught.value, fencelock.WouldDeadlockError)

    with transaction.atomic():
        keep(client, until_commit=until_commit)
        with client.lock("a"):
            assert is_refused()
        assert client.locked("a")(is_refused)()
        lease = client.lock("a").acquire()
        assert is_refused() == bool(until_commit)
    assert not is_refused()
    lease.release()


def test_a_shared_lease_with_until_commit_is_detached_only_after_the_commit(
    client: fencelock.Client,
) -> None:
    with transaction.atomic():
        keep(client, until_commit=True)
        lease = client.lock("a").acquire()
        with pytest.raises(fencelock.UnsupportedError, match="on_commit"):
            lease.detach()
    client.adopt(lease.detach()).release()


@pytest.mark.parametrize(
    ("first", "second", "warns"),
    [
        ({}, {"max_hold": 100}, True),
        ({"max_hold": 200}, {"max_hold": 100}, True),
        ({"max_hold": 100}, {"max_hold": 100}, False),
        ({"until_commit": True}, {"renew": False}, True),
        ({}, {}, False),
    ],
)
def test_a_shared_lease_warns_if_it_outlasts_the_transaction_without_its_limits(
    client: fencelock.Client,
    caplog: Log,
    first: dict[str, Any],
    second: dict[str, Any],
    warns: bool,
) -> None:
    with transaction.atomic():
        keep(client, **first)
        lease = client.lock("a", **second).acquire()
    lease.release()
    assert caplog.text.count("without its own max_hold") == warns


def test_a_shared_lease_warns_if_another_call_has_lifted_its_limit(
    client: fencelock.Client, caplog: Log
) -> None:
    with transaction.atomic():
        keep(client, max_hold=100)
        keep(client)
        lease = client.lock("a", max_hold=100).acquire()
    lease.release()
    assert "without its own max_hold" in caplog.text


@pytest.mark.file
def test_a_lease_that_was_shared_in_another_context_is_in_no_scope_after_the_commit(
    client: fencelock.Client,
) -> None:
    with transaction.atomic():
        keep(client)
        lease = contextvars.copy_context().run(client.lock("a").acquire)
    with pytest.raises(fencelock.AcquireTimeoutError) as raised:
        client.locked("a", timeout=0.01)(lambda: None)()
    assert not isinstance(raised.value, fencelock.WouldDeadlockError)
    lease.release()


def test_a_shared_lease_reports_its_loss(client: fencelock.Client) -> None:
    lost = threading.Event()
    with pytest.raises(fencelock.LockLostError), transaction.atomic():
        keep(client)
        lock = client.lock("a", on_lost=lambda _: lost.set())
        with pytest.raises(fencelock.LockLostError), lock:
            client.force_release("a")
    assert lost.wait(HANG_LIMIT)


@pytest.mark.parametrize("kind", ["plain", "linger", "two clients"])
def test_lock_all_is_watched_only_at_the_lock_that_it_waits_for(
    client: fencelock.Client, url: str, name: str, monkeypatch: pytest.MonkeyPatch, kind: str
) -> None:
    """Two threads share one `lock_all`. One has the item, which the other one waits for."""
    item, shop = f"{name}-item", f"{name}-shop"
    looked_up: dict[int, list[str]] = {}

    def inspect(lock: fencelock.Lock) -> fencelock.Inspection:
        looked_up.setdefault(threading.get_ident(), []).append(lock.name)
        return fencelock.Inspection(lock.name, None, 0)

    def request() -> None:
        with closing(connection), transaction.atomic():
            both.acquire().release()

    def is_watched_at(thread: threading.Thread, lock: str) -> bool:
        return looked_up.get(thread.ident or 0, [])[-3:] == [lock] * 3

    monkeypatch.setattr(_stalled_waits, "_inspect", inspect)
    monkeypatch.setattr(_stalled_waits, "LOOKUP_INTERVAL", 0.01)
    first, second = (threading.Thread(target=request) for _ in "12")
    with fencelock.connect(url, connect_timeout=HANG_LIMIT, response_timeout=HANG_LIMIT) as other:
        owner = other if kind == "two clients" else client
        linger = 0.02 if kind == "linger" else None
        both = client.lock_all([owner.lock(shop), client.lock(item, ttl=600, linger=linger)])
        with other.lock(shop, ttl=600).acquire():
            first.start()
            eventually(lambda: is_watched_at(first, shop))
            second.start()
            eventually(lambda: is_watched_at(second, item))
            looked_up.clear()
            eventually(lambda: is_watched_at(first, shop) and is_watched_at(second, item))
        first.join()
        second.join()


def test_lock_all_takes_a_lock_again_that_its_stall_has_released(
    client: fencelock.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_stalled_waits, "STALL_TIME", 0.01)
    taken = client.lock("b").acquire()

    def free_after_a() -> None:
        with client.lock("a").acquire(HANG_LIMIT):
            taken.release()

    other = threading.Thread(target=free_after_a)
    with transaction.atomic():
        kept = keep(client)
        other.start()
        with client.lock_all([client.lock("a"), client.lock("b")]).acquire(HANG_LIMIT) as leases:
            assert leases[0].fence > kept.fence
    other.join()


@pytest.mark.server
@pytest.mark.parametrize("kind", [{}, {"slots": 2}, {"linger": 0.02}], ids=str)
def test_a_second_call_outlasts_the_first_ones_max_hold(
    client: fencelock.Client, name: str, kind: dict[str, Any]
) -> None:
    with transaction.atomic():
        lease = keep(client, name, max_hold=3, **kind)
        assert keep(client, name, max_hold=300, **kind) is lease
        later = client.lock(f"{name}-later", max_hold=3).acquire()
        eventually(lambda: not client.inspect(later.name).holders)
        lease.renew()


def test_a_commit_releases_its_locks_together(own_server: Server) -> None:
    with fencelock.connect(own_server.url, response_timeout=5 * HANG_LIMIT) as client:
        with ExitStack() as pause, transaction.atomic():
            kept = [keep(client, name) for name in "abcdefghijklmnop"]
            client.lock_all(client.lock(name) for name in "abz").acquire().release()
            assert all(lease.is_held() for lease in kept)
            pause.enter_context(paused_until_ended(own_server, kept))
        assert client.list() == []
