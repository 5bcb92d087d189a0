import _thread
import asyncio
import signal
import sys
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from typing import Any

import pytest
import redis

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Run, Server, eventually, waiters
from fencelock._scopes._entries import Entries
from fencelock._scopes._tracking import current_caller


def test_acquire_excludes_until_release(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    lease = lock.acquire()
    assert lease.is_held()
    assert lock.try_acquire() is None
    lease.release()
    assert not lease.is_held()
    again = lock.try_acquire()
    assert again is not None
    assert again.fence > lease.fence
    again.release()


@pytest.mark.file
def test_timeout_error_names_the_lock(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    lease = lock.acquire()
    with pytest.raises(TimeoutError, match=name) as caught:
        lock.acquire(timeout=timedelta(milliseconds=50))
    lease.release()
    assert isinstance(caught.value, fencelock.AcquireTimeoutError)
    assert caught.value.lock == name
    assert caught.value.retryable


def test_timeout_zero_makes_one_attempt(
    client: fencelock.Client, name: str, raw: redis.Redis
) -> None:
    with client.lock(name).acquire(timeout=0):
        with pytest.raises(fencelock.AcquireTimeoutError):
            client.lock(name).acquire(0)
        assert waiters(raw, name) == 0


def test_confirm_release_is_an_option_of_the_lock(client: fencelock.Client, name: str) -> None:
    assert client.lock(name).confirm_release is True
    lock = client.lock(name, confirm_release=False)
    assert lock.confirm_release is False
    with lock as lease:
        pass
    with pytest.raises(fencelock.NotHeldError):
        lease.release()
    with pytest.raises(fencelock.InvalidArgumentError, match="give True or False"):
        client.lock(name, confirm_release=0)  # type: ignore[arg-type]
    with pytest.raises(fencelock.InvalidArgumentError, match=r"client\.lock\(name, confirm_"):
        lock.acquire(confirm_release=False)  # type: ignore[arg-type]


def test_lock_exposes_its_options_as_read_only_properties(
    client: fencelock.Client, name: str
) -> None:
    lock = client.lock(name, ttl=timedelta(seconds=600), renew=False, max_hold=900, label="nightly")
    assert (lock.name, lock.ttl, lock.renew, lock.max_hold) == (name, 600.0, False, 900.0)
    assert (lock.label, lock.min_replicas) == ("nightly", 0)
    for attribute in ("name", "ttl", "renew", "max_hold", "label", "min_replicas"):
        with pytest.raises(AttributeError):
            setattr(lock, attribute, getattr(lock, attribute))
    with lock as lease:
        assert 600 - HANG_LIMIT < lease.remaining() <= 600
        (holder,) = client.inspect(name).holders
        assert holder.label == "nightly"
        assert holder.fence == lease.fence
        assert holder.ttl == 600.0
        assert not holder.foreign
    assert client.inspect(name) == fencelock.Inspection(name, (), 0)


@pytest.mark.unix("signals")
def test_try_acquire_honours_within(own_server: Server, name: str) -> None:
    async def try_in_asyncio() -> None:
        async with fencelock.aio.connect(
            own_server.url, response_timeout=600, connect_timeout=600
        ) as client:
            with expect_unavailable(own_server):
                await client.lock(name, ttl=600).try_acquire(within=0.1)

    with (
        fencelock.connect(own_server.url, response_timeout=600, connect_timeout=600) as client,
        expect_unavailable(own_server),
    ):
        client.lock(name, ttl=600).try_acquire(within=0.1)
    asyncio.run(try_in_asyncio())


@contextmanager
def expect_unavailable(server: Server) -> Iterator[None]:
    """Pauses the server, and expects the block to raise `UnavailableError`."""
    started = time.monotonic()
    server.process.send_signal(signal.SIGSTOP)
    with pytest.raises(fencelock.UnavailableError):
        yield
    server.process.send_signal(signal.SIGCONT)
    assert time.monotonic() - started < HANG_LIMIT


def test_with_gives_the_lease_and_releases(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    with lock as lease:
        assert isinstance(lease, fencelock.Lease)
        assert lease.is_held()
    assert lease.lost_reason() is None
    with lock.acquire(timeout=0):
        pass


def test_exception_of_the_body_passes_and_releases(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    with pytest.raises(KeyError, match="body"), lock:
        raise KeyError("body")
    with lock.acquire(timeout=0):
        pass


def test_release_in_the_body_is_no_error(
    client: fencelock.Client, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with client.lock(name) as lease:
        lease.release()
    with client.lock(name).acquire() as lease:
        lease.release()
    assert name not in caplog.text


def test_lost_lease_is_raised_at_the_exit(
    client: fencelock.Client, name: str, raw: redis.Redis
) -> None:
    with pytest.raises(fencelock.LockLostError) as caught, client.lock(name):
        raw.delete(name)
    assert caught.value.reason is fencelock.LossReason.REFUSED
    assert caught.value.lock == name


def test_exception_of_the_body_wins_and_notes_the_loss(
    client: fencelock.Client, name: str, raw: redis.Redis
) -> None:
    with pytest.raises(KeyError) as caught, client.lock(name):
        raw.delete(name)
        raise KeyError("body")
    assert "no longer has this lease" in caught.value.__notes__[0]


def test_loss_that_the_body_raises_is_reported_once(
    client: fencelock.Client, name: str, raw: redis.Redis
) -> None:
    with pytest.raises(fencelock.LockLostError) as caught, client.lock(name) as lease:
        raw.delete(name)
        with pytest.raises(fencelock.LockLostError):
            lease.renew()
        lease.check()
    assert not hasattr(caught.value, "__notes__")


def test_unconfirmed_release_is_a_warning(
    own_server: Server, name: str, caplog: pytest.LogCaptureFixture
) -> None:
    with fencelock.connect(own_server.url) as client, client.lock(name, ttl=600):
        own_server.kill()
    eventually(lambda: "a release was not confirmed" in caplog.text, "the warning")


def test_entering_again_would_deadlock(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    with lock as lease:
        with pytest.raises(fencelock.WouldDeadlockError, match=name), lock:
            pytest.fail("entered")
        assert lease.is_held()
    with lock:
        pass


def test_another_thread_may_wait_inside_the_same_lock(
    client: fencelock.Client, name: str, raw: redis.Redis
) -> None:
    lock = client.lock(name)

    def enter() -> int:
        with lock as lease:
            return lease.fence

    with ThreadPoolExecutor() as pool:
        with lock as lease:
            other = pool.submit(enter)
            eventually(lambda: waiters(raw, name) == 1, "the second thread's wait")
        assert other.result(HANG_LIMIT) > lease.fence


def test_exit_by_another_thread_releases(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    lease = lock.__enter__()
    with ThreadPoolExecutor() as pool:
        pool.submit(lock.__exit__, None, None, None).result(HANG_LIMIT)
    assert not lease.is_held()
    assert not client.inspect(name).holders
    with pytest.raises(fencelock.NotHeldError):
        lock.__exit__(None, None, None)


def with_statement(lock: fencelock.Lock) -> Iterator[fencelock.Lease]:
    with lock as lease:
        yield lease


def with_exit_stack(lock: fencelock.Lock) -> Iterator[fencelock.Lease]:
    with ExitStack() as stack:
        yield stack.enter_context(lock)


def without_owner(lock: fencelock.Lock) -> Iterator[fencelock.Lease]:
    def enter() -> fencelock.Lease:
        return lock.__enter__()

    def leave() -> None:
        lock.__exit__(None, None, None)

    yield enter()
    leave()


@pytest.mark.parametrize("use", [with_statement, with_exit_stack, without_owner])
def test_with_that_ends_in_another_thread_releases_only_its_own_lease(
    client: fencelock.Client,
    name: str,
    use: Callable[[fencelock.Lock], Iterator[fencelock.Lease]],
) -> None:
    """Web frameworks run each step of a synchronous dependency on any thread of a pool."""
    lock = client.lock(name)
    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as other:
        first, second = use(lock), use(lock)
        one.submit(next, first).result(HANG_LIMIT).release()
        lease = other.submit(next, second).result(HANG_LIMIT)
        assert other.submit(next, first, None).result(HANG_LIMIT) is None
        assert lease.is_held()
        assert one.submit(next, second, None).result(HANG_LIMIT) is None
        assert not lease.is_held()


def test_a_lock_is_entered_and_left_by_two_functions(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    with ThreadPoolExecutor(1) as pool:
        for thread in (None, pool):
            lock.__enter__()
            assert client.lock(name).try_acquire() is None
            if thread is None:
                lock.__exit__(None, None, None)
            else:
                thread.submit(lock.__exit__, None, None, None).result(HANG_LIMIT)
            client.lock(name).acquire(HANG_LIMIT).release()


def test_a_lock_is_entered_without_a_calling_frame(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    _thread.start_new_thread(lock.__enter__, ())
    eventually(lambda: lock._entries, "the thread has entered")
    lock.__exit__(None, None, None)
    assert not client.inspect(name).holders


class AlwaysHeld:
    """A fake lease that never notices a loss."""

    def is_held(self) -> bool:
        return True


class FakeLock:
    """A fake lock that tracks its `with` blocks as `Lock` does, but excludes no caller."""

    def __init__(self) -> None:
        self.entries: Entries[AlwaysHeld] = Entries()
        self.left: list[AlwaysHeld] = []

    def __enter__(self) -> AlwaysHeld:
        lease = AlwaysHeld()
        frame, caller = sys._getframe().f_back, current_caller()
        site = self.entries.index(id(lease), frame, caller) if self.entries else None
        self.entries[id(lease)] = frame, lease, None, caller, site
        return lease

    def __exit__(self, *_: object) -> None:
        entry = self.entries.find_exiting("n", current_caller)
        self.entries.remove(entry)
        self.left.append(entry[1])


class Wrapper:
    """A user's context manager that wraps a lock, with one instance for all callers."""

    def __init__(self, lock: Any) -> None:
        self.lock = lock

    def __enter__(self) -> Any:
        return self.lock.__enter__()

    def __exit__(self, *failure: object) -> None:
        self.lock.__exit__(*failure)


class Service:
    """A user's class that enters the lock in one method and exits it in another."""

    def __init__(self, lock: Any) -> None:
        self.stack = ExitStack()
        self.lock = lock

    def start(self) -> Any:
        return self.stack.enter_context(self.lock)

    def stop(self) -> None:
        self.stack.close()


def with_service(lock: Any) -> Iterator[Any]:
    service = Service(lock)
    yield service.start()
    service.stop()


@pytest.mark.parametrize("around", [lambda lock: lock, Wrapper])
@pytest.mark.parametrize("use", [with_statement, with_exit_stack, with_service])
def test_each_block_exits_its_own_entry(use: Callable[[Any], Iterator[Any]], around: Any) -> None:
    lock = FakeLock()
    shared = around(lock)
    users = [use(shared) for _ in range(3)]
    leases = [next(user) for user in users]
    for number in (1, 0, 2):
        assert next(users[number], None) is None
    assert lock.left == [leases[1], leases[0], leases[2]]


def test_an_ambiguous_exit_is_rejected() -> None:
    lock = FakeLock()
    users = [without_owner(lock) for _ in range(2)]  # type: ignore[arg-type]
    for user in users:
        next(user)
    with pytest.raises(fencelock.NotHeldError, match="which of them"):
        next(users[0])
    assert len(lock.entries) == 2


def test_async_with_releases_its_own_lease(run: Run, url: str, name: str) -> None:
    async def use(lock: fencelock.aio.Lock) -> AsyncIterator[fencelock.aio.Lease]:
        async with lock as lease:
            yield lease

    async def main() -> None:
        async with fencelock.aio.connect(url) as client:
            lock = client.lock(name)
            first, second = use(lock), use(lock)
            await (await anext(first)).release()
            lease = await anext(second)
            assert await anext(first, None) is None
            assert lease.is_held()
            assert await anext(second, None) is None
            assert not lease.is_held()

    run(main())


def test_threads_exclude_each_other(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)
    inside, fences = [0], []

    def work() -> None:
        for _ in range(15):
            with lock as lease:
                inside[0] += 1
                assert inside[0] == 1
                fences.append(lease.fence)
                inside[0] -= 1

    with ThreadPoolExecutor(8) as pool:
        for done in [pool.submit(work) for _ in range(8)]:
            done.result(HANG_LIMIT)
    assert len(fences) == 120
    assert fences == sorted(set(fences))


def test_decorated_function_holds_the_lock(client: fencelock.Client, name: str) -> None:
    lock = client.lock(name)

    @lock
    def work(a: int, *, b: int) -> int:
        """Adds."""
        assert lock.try_acquire() is None
        return a + b

    assert work(1, b=2) == 3
    assert work(a=3, b=4) == 7
    assert (work.__name__, work.__doc__) == ("work", "Adds.")
    assert not client.inspect(name).holders


def test_recursive_decorated_function_raises_would_deadlock(
    client: fencelock.Client, name: str
) -> None:
    @client.lock(name)
    def again() -> None:
        again()

    with pytest.raises(fencelock.WouldDeadlockError):
        again()


async def _coroutine() -> None: ...


async def _async_generator() -> AsyncIterator[int]:
    yield 1


def _generator() -> Iterator[int]:
    yield 1


class _Deferred:
    async def __call__(self) -> None: ...


@pytest.mark.parametrize(
    "function",
    [_coroutine, _async_generator, _generator, _Deferred(), 7],
    ids=["coroutine", "async generator", "generator", "deferred object", "number"],
)
def test_decorator_rejects_coroutines_generators_and_non_callables(
    client: fencelock.Client, name: str, function: Callable[..., object]
) -> None:
    with pytest.raises(TypeError):
        client.lock(name)(function)


def test_redis_py_is_excluded_and_excludes(
    client: fencelock.Client, name: str, raw: redis.Redis
) -> None:
    lock, theirs = client.lock(name), raw.lock(name, timeout=600, thread_local=False)
    with lock:
        assert not theirs.acquire(blocking=False)
    assert theirs.acquire(blocking=False)
    assert lock.try_acquire() is None
    (holder,) = client.inspect(name).holders
    assert holder.foreign
    releasing = threading.Timer(0.05, theirs.release)
    releasing.start()
    lock.acquire(timeout=HANG_LIMIT).release()
    # The thread may still be reading its reply, and the fixture is about to close its connection.
    releasing.join()


def test_closed_client_raises_closed_error(url: str, name: str) -> None:
    client = fencelock.connect(url)
    lock = client.lock(name)
    lease = lock.acquire()
    client.close()
    client.close()
    assert lease.lost_reason() is fencelock.LossReason.CLOSED
    for call in (lock.acquire, lock.try_acquire, lambda: client.inspect(name)):
        with pytest.raises(fencelock.ClosedError):
            call()
    with fencelock.connect(url) as other:
        other.lock(name).acquire(timeout=0).release()


def test_close_ends_waits(url: str, client: fencelock.Client, name: str, raw: redis.Redis) -> None:
    other = fencelock.connect(url)
    with client.lock(name), ThreadPoolExecutor() as pool:
        wait = pool.submit(other.lock(name).acquire)
        eventually(lambda: waiters(raw, name) == 1, "the wait")
        other.close()
        with pytest.raises(fencelock.ClosedError):
            wait.result(HANG_LIMIT)
        assert waiters(raw, name) == 0
