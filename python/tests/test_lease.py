import asyncio
import gc
import queue
import threading
from collections.abc import Callable, Iterator
from typing import Any

import pytest
import redis

import fencelock
from conftest import HANG_LIMIT, SHORT_TTL, Program, Server, eventually, wait_for_renewal
from fencelock._process._clients import live_clients


def test_check_distinguishes_released_from_lost(
    client: fencelock.Client, name: str, raw: redis.Redis
) -> None:
    lock = client.lock(name)
    lease = lock.acquire()
    lease.check()
    lease.release()
    with pytest.raises(fencelock.NotHeldError):
        lease.check()
    with pytest.raises(fencelock.NotHeldError):
        lease.release()
    with pytest.raises(fencelock.NotHeldError), lease:
        pytest.fail("entered a lease that was released")

    lease = lock.acquire()
    raw.delete(name)
    with pytest.raises(fencelock.LockLostError):
        lease.renew()
    with pytest.raises(fencelock.LockLostError) as caught:
        lease.check()
    assert caught.value.reason is lease.lost_reason() is fencelock.LossReason.REFUSED
    assert lease.remaining() == 0
    with pytest.raises(fencelock.LockLostError), lease:
        pytest.fail("entered a lease that was lost")


def test_lease_without_renewal_expires(client: fencelock.Client, name: str) -> None:
    lease = client.lock(name, ttl=0.05, renew=False).acquire()
    eventually(lambda: not lease.is_held(), "the end of the TTL")
    assert lease.lost_reason() is fencelock.LossReason.EXPIRED


def test_max_hold_ends_a_lease(client: fencelock.Client, name: str) -> None:
    lost: queue.Queue[fencelock.Lease] = queue.Queue()
    lock = client.lock(name, ttl=600, max_hold=0.05, on_lost=lost.put)
    lease = lock.acquire()
    assert lost.get(timeout=HANG_LIMIT) is lease
    assert lease.lost_reason() is fencelock.LossReason.MAX_HOLD
    with client.lock(name).acquire(HANG_LIMIT) as later:
        assert later.fence > lease.fence


def test_renew_gives_the_full_ttl(client: fencelock.Client, name: str, raw: redis.Redis) -> None:
    with client.lock(name, ttl=600, renew=False) as lease:
        raw.pexpire(name, 300_000)
        lease.renew()
        left = raw.pttl(name)
        assert isinstance(left, int)
        assert left > 300_000


def test_on_lost_is_called_once_on_a_thread_of_its_own(client: fencelock.Client, name: str) -> None:
    calls: queue.Queue[tuple[fencelock.Lease, str]] = queue.Queue()

    def on_lost(lease: fencelock.Lease) -> None:
        calls.put((lease, threading.current_thread().name))

    lease = client.lock(name, ttl=600).acquire()
    lease.on_lost(on_lost)
    client.force_release(name)
    assert calls.get(timeout=HANG_LIMIT) == (lease, "fencelock-events")
    # A callback that is registered after the loss is called too.
    lease.on_lost(on_lost)
    assert calls.get(timeout=HANG_LIMIT)[0] is lease
    assert calls.empty()


def test_on_lost_is_not_called_for_a_release(client: fencelock.Client, name: str) -> None:
    calls: queue.Queue[fencelock.Lease] = queue.Queue()
    lock = client.lock(name, ttl=600, on_lost=calls.put)
    lock.acquire().release()
    lease = lock.acquire()
    client.force_release(name)
    # Events are ordered, so a callback for the first lease would have arrived first.
    assert calls.get(timeout=HANG_LIMIT) is lease
    assert calls.empty()


def lose_in_a_scope(client: fencelock.Client, lock: fencelock.Lock) -> int:
    with pytest.raises(fencelock.LockLostError), lock as lease:
        client.force_release(lock.name)
        eventually(lambda: not lease.is_held(), "the loss")
    return lease.fence


def test_on_lost_is_called_for_a_lease_that_its_holder_drops_at_once(
    client: fencelock.Client, name: str
) -> None:
    busy, go_on = threading.Event(), threading.Event()

    def block_event_thread(_lease: fencelock.Lease) -> None:
        busy.set()
        go_on.wait(HANG_LIMIT)

    first = client.lock(
        name + "-first", ttl=0.05, renew=False, on_lost=block_event_thread
    ).acquire()
    assert busy.wait(HANG_LIMIT)
    assert not first.is_held()
    lost: queue.Queue[fencelock.Lease] = queue.Queue()
    lock = client.lock(name, ttl=600, on_lost=lost.put)
    fence = lose_in_a_scope(client, lock)
    gc.collect()
    go_on.set()
    assert lost.get(timeout=HANG_LIMIT).fence == fence


def test_a_generator_function_works_as_on_lost(client: fencelock.Client, name: str) -> None:
    events = []

    def on_lost(lease: fencelock.Lease) -> Iterator[None]:
        events.append(lease.name)
        yield
        events.append("to its end")

    lease = client.lock(name, on_lost=on_lost).acquire()
    client.force_release(name)
    eventually(lambda: events == [name, "to its end"], "the callback")
    with pytest.raises(fencelock.LockLostError):
        lease.release()


def test_invalid_callbacks_are_rejected_at_once(client: fencelock.Client, name: str) -> None:
    with client.lock(name) as lease:
        for callback in (None, 7, asyncio.sleep, AsyncCallable()):
            with pytest.raises(fencelock.InvalidArgumentError, match="on_lost"):
                lease.on_lost(callback)  # type: ignore[arg-type]


class AsyncCallable:
    async def __call__(self, lease: fencelock.Lease) -> None:
        raise AssertionError("nobody awaits this")


def test_failing_callback_is_logged_and_others_run(
    client: fencelock.Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    called = threading.Event()

    def fail(lease: fencelock.Lease) -> None:
        raise KeyError("callback")

    lease = client.lock(name, ttl=600).acquire()
    lease.on_lost(fail)
    lease.on_lost(lambda _: called.set())
    client.force_release(name)
    assert called.wait(HANG_LIMIT)
    assert any(record.exc_info and name in record.message for record in caplog.records)


def _drop(lock: fencelock.Lock) -> None:
    lock.acquire()


def _drop_in_a_cycle(lock: fencelock.Lock) -> None:
    cycle: list[object] = [lock.acquire()]
    cycle.append(cycle)
    del cycle
    gc.collect()


@pytest.mark.parametrize("drop", [_drop, _drop_in_a_cycle])
@pytest.mark.parametrize("keeps_client", [True, False])
def test_a_discarded_lease_warns_and_lasts_until_its_client_closes(
    url: str,
    name: str,
    raw: Any,
    caplog: pytest.LogCaptureFixture,
    drop: Callable[[fencelock.Lock], None],
    keeps_client: bool,
) -> None:
    clients = [fencelock.connect(url, prefix=name)]
    with pytest.warns(ResourceWarning, match=name):
        drop((clients[0] if keeps_client else clients.pop()).lock(name, ttl=SHORT_TTL))
    gc.collect()
    for _ in range(2):
        assert raw.pexpire(name * 2, 600_000)
        eventually(lambda: raw.pttl(name * 2) <= 1000 * SHORT_TTL, "a renewal")
    eventually(lambda: "discarded" in caplog.text, "the line in the log")
    (client,) = (one for one in live_clients if one._store[1] == name)
    client._native.close()
    assert not raw.exists(name * 2)


def test_a_discarded_lease_without_renewal_expires(client: fencelock.Client, name: str) -> None:
    with pytest.warns(ResourceWarning, match=name):
        _drop(client.lock(name, ttl=SHORT_TTL, renew=False))
    eventually(lambda: not client.inspect(name).holders, "the expiry")


@pytest.mark.parametrize("drop", [_drop, _drop_in_a_cycle])
def test_a_discarded_lease_keeps_the_credentials_of_its_client(
    own_server: Server, drop: Callable[[fencelock.Lock], None]
) -> None:
    password = ["old"]
    admin: Any = redis.Redis.from_url(own_server.url)
    admin.execute_command("ACL SETUSER app on >old ~* &* +@all")
    with pytest.warns(ResourceWarning):
        drop(fencelock.connect(own_server.url, credentials=lambda: ("app", password[0])).lock("a"))
    gc.collect()
    password[0] = "new"
    admin.execute_command("ACL SETUSER app resetpass >new")
    admin.execute_command("CLIENT KILL USER app")
    assert admin.pexpire("a", 600_000)
    eventually(lambda: 0 < admin.pttl("a") <= 10_000, "a renewal")
    admin.close()
    (client,) = (one for one in live_clients if f":{own_server.port}/" in one.server)
    client._native.close()


DISCARDS_ALL = """
import gc, sys, warnings, fencelock
warnings.simplefilter("ignore", ResourceWarning)
cycle = [fencelock.connect().lock(sys.argv[1], ttl=600).acquire()]
cycle.append(cycle)
del cycle
gc.collect()
print("collected", flush=True)
sys.stdin.read()
"""


def test_a_lease_that_is_discarded_with_its_client_lasts_until_the_exit(
    program: Callable[[str], Program], client: fencelock.Client, name: str
) -> None:
    running = program(DISCARDS_ALL)
    running.expect("collected")
    assert client.lock(name).try_acquire() is None
    assert running.end() == (0, "")
    assert not client.inspect(name).holders


def test_discarding_a_lease_does_not_replace_the_pending_exception(
    client: fencelock.Client, name: str
) -> None:
    lock = client.lock(name, ttl=600)
    with pytest.warns(ResourceWarning, match=name), pytest.raises(ZeroDivisionError):
        print(lock.acquire(), 1 / 0)


def test_released_or_lost_lease_is_collected_without_a_warning(
    client: fencelock.Client, name: str, raw: redis.Redis
) -> None:
    # Warnings are errors in this suite.
    client.lock(name).acquire().release()
    lease = client.lock(name).acquire()
    raw.delete(name)
    with pytest.raises(fencelock.LockLostError):
        lease.renew()
    del lease
    gc.collect()


def test_lease_keeps_its_client_alive(url: str, name: str, raw: redis.Redis) -> None:
    lease = fencelock.connect(url).lock(name, ttl=SHORT_TTL).acquire()
    gc.collect()
    first = raw.get(name)
    wait_for_renewal(lease)
    assert raw.get(name) == first
    lease.release()


def test_lease_works_from_any_thread(client: fencelock.Client, name: str) -> None:
    lease = client.lock(name).acquire()
    thread = threading.Thread(target=lease.release)
    thread.start()
    thread.join()
    assert not client.inspect(name).holders


def test_unreachable_server_is_a_connection_error(own_server: Server, name: str) -> None:
    client = fencelock.connect(own_server.url)
    lease = client.lock(name, ttl=600).acquire()
    own_server.kill()
    with pytest.raises(ConnectionError, match=name) as caught:
        lease.release()
    assert isinstance(caught.value, fencelock.UnavailableError)
    # Not retryable: the work is done, and a caller that started over would do it twice.
    assert not caught.value.retryable
    with pytest.raises(fencelock.UnavailableError) as refused:
        fencelock.connect(own_server.url, connect_timeout=1)
    assert refused.value.retryable
    client.close()
