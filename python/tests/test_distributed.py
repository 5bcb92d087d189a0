import asyncio
import gc
import logging
import os
import pickle
import runpy
import socket
import threading
import time
from collections.abc import Callable, Generator, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from contextvars import Context, copy_context
from pathlib import Path
from queue import Empty, SimpleQueue
from typing import Any

import pytest
import redis

import fencelock
from conftest import HANG_LIMIT, SHORT_TTL, Program, Server, eventually, wait_for_renewal, waiters
from fencelock import DistributedLock, _distributed
from fencelock._scopes import _owners

pytestmark = pytest.mark.usefixtures("url")


def in_thread[T](work: Callable[[], T]) -> T:
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(work).result(HANG_LIMIT)


def test_acquire_holds_and_renews_until_release(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock(name, ttl=SHORT_TTL)
    assert lock.acquire() is True
    token = raw.get(name)
    lease = lock.lease
    assert lease is not None
    fence = lease.fence
    wait_for_renewal(lease)
    assert raw.get(name) == token
    assert lease.fence == fence
    assert lock.release() is True
    assert raw.get(name) is None
    assert lock.lease is None


@pytest.mark.ci
def test_the_lock_outlasts_its_object(name: str, client: fencelock.Client) -> None:
    assert DistributedLock(name, ttl=SHORT_TTL).acquire()
    gc.collect()
    time.sleep(SHORT_TTL)
    assert client.lock(name).try_acquire() is None
    assert DistributedLock(name).release()
    assert not client.inspect(name).holders
    assert all(key[2] != name for key in _owners.acquired)


def discard_warnings(caplog: pytest.LogCaptureFixture, name: str) -> list[int]:
    texts = ((record.levelno, record.getMessage()) for record in caplog.records)
    return [level for level, text in texts if name in text and "was discarded" in text]


@pytest.mark.parametrize("thread_local", [True, False])
def test_a_missed_release_in_a_pool_is_logged(
    name: str, client: fencelock.Client, caplog: pytest.LogCaptureFixture, thread_local: bool
) -> None:
    def job() -> None:
        lock = DistributedLock(name, ttl=600, thread_local=thread_local)
        lock.acquire()
        raise KeyError

    with ThreadPoolExecutor(1) as pool:
        pool.submit(job)
        pool.submit(gc.collect).result(HANG_LIMIT)
        assert discard_warnings(caplog, name) == [logging.WARNING]
        assert client.inspect(name).holders
        assert pool.submit(DistributedLock(name, thread_local=thread_local).release).result()


def test_an_object_that_holds_nothing_is_discarded_in_silence(
    name: str, client: fencelock.Client, caplog: pytest.LogCaptureFixture
) -> None:
    released, lost, holder = (DistributedLock(name, ttl=600) for _ in range(3))
    with released:
        pass
    lost.acquire()
    client.force_release(name)
    with pytest.raises(fencelock.LockLostError):
        lost.reacquire()
    del lost
    gc.collect()
    with holder:
        del released
        gc.collect()
    assert not discard_warnings(caplog, name)


def test_a_program_that_releases_through_new_objects_is_warned_once(
    name: str, caplog: pytest.LogCaptureFixture
) -> None:
    for _ in range(3):
        assert DistributedLock(name).acquire()
        gc.collect()
        assert DistributedLock(name).release()
    assert discard_warnings(caplog, name) == [logging.WARNING]


def test_only_its_holder_releases_a_lock_whose_object_is_gone(name: str) -> None:
    lock, failed = DistributedLock(name), DistributedLock(name)
    assert lock.acquire()
    with pytest.raises(fencelock.NotHeldError):
        DistributedLock(name).release()
    del lock
    gc.collect()
    assert not failed.acquire(blocking=False)
    for release in (failed.release, lambda: in_thread(DistributedLock(name).release)):
        with pytest.raises(fencelock.NotHeldError):
            release()
    assert DistributedLock(name).release()
    assert DistributedLock(name, thread_local=False).acquire()
    gc.collect()
    assert in_thread(DistributedLock(name, thread_local=False).release)


@pytest.mark.file
def test_acquire_raises_after_the_blocking_timeout(name: str) -> None:
    holder = DistributedLock(name)
    waiter = DistributedLock(name, blocking_timeout=0.05)
    assert holder.acquire()
    with pytest.raises(fencelock.AcquireTimeoutError):
        in_thread(waiter.acquire)
    assert holder.release()
    assert waiter.acquire()
    assert waiter.release()


@pytest.mark.file
def test_acquire_takes_a_timeout(name: str) -> None:
    """The timeout may be given as in `threading`, as in redis-py, or as in `Lock.acquire`."""
    holder, waiter = DistributedLock(name), DistributedLock(name, blocking_timeout=None)
    waits: list[Callable[[], bool]] = [
        lambda: waiter.acquire(timeout=0.05),
        lambda: waiter.acquire(True, 0.05),
        lambda: waiter.acquire(blocking_timeout=0.05),
    ]
    with holder:
        for acquire in waits:
            with pytest.raises(fencelock.AcquireTimeoutError):
                in_thread(acquire)
    for acquire in waits:
        assert acquire()
        assert waiter.release()


@pytest.mark.parametrize(
    "arguments",
    [
        {"blocking": 3},
        {"blocking": None},
        {"timeout": -2},
        {"timeout": 3, "blocking_timeout": 3},
        {"timeout": 3, "blocking": False},
    ],
    ids=repr,
)
def test_invalid_arguments_of_acquire_are_rejected(name: str, arguments: Any) -> None:
    lock = DistributedLock(name)
    with pytest.raises(fencelock.InvalidArgumentError):
        lock.acquire(**arguments)
    assert not lock.locked()


def test_locked_and_owned_report_the_holder(name: str) -> None:
    lock, other = DistributedLock(name), DistributedLock(name)
    assert not lock.locked()
    with lock:
        assert (lock.locked(), lock.owned()) == (True, True)
        assert (other.locked(), other.owned()) == (True, False)
        assert not in_thread(lock.owned)
    assert (lock.locked(), lock.owned()) == (False, False)


def test_fence_is_available_only_while_held(name: str) -> None:
    lock = DistributedLock(name)
    with lock as first:
        fence = first.fence
    with lock:
        assert lock.fence > fence
        with pytest.raises(fencelock.NotHeldError):
            in_thread(lambda: lock.fence)
    with pytest.raises(fencelock.NotHeldError, match=f"{name}.*fence"):
        _ = lock.fence


def test_reacquire_renews(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock(name, ttl=600)
    with pytest.raises(fencelock.NotHeldError):
        lock.reacquire()
    with lock:
        raw.pexpire(name, 300_000)
        assert lock.reacquire() is True
        left = raw.pttl(name)
        assert isinstance(left, int)
        assert left > 300_000


def test_the_default_blocking_timeout_outlasts_a_recovery_pause() -> None:
    assert DistributedLock("a")._limit == 12.0
    # So a waiter outlasts the lease of a killed holder.
    assert DistributedLock("a")._current_lock().ttl == 4.0
    assert DistributedLock("a", blocking_timeout=None)._limit is None


KILLED = """
import sys, time
import fencelock

lock = fencelock.DistributedLock(sys.argv[1])
lock.acquire()
print("ready", flush=True)
time.sleep(600)
"""


@pytest.mark.ci
def test_successor_of_a_killed_holder_acquires(
    program: Callable[[str], Program], name: str
) -> None:
    holder = program(KILLED)
    holder.expect("ready")
    holder.process.kill()
    with DistributedLock(name, blocking_timeout=HANG_LIMIT):
        pass


def test_acquire_without_blocking_returns_a_bool(name: str, raw: redis.Redis) -> None:
    holder, other = DistributedLock(name), DistributedLock(name)
    assert holder.acquire(blocking=False) is True
    assert other.acquire(blocking=False) is False
    with pytest.raises(fencelock.NotHeldError):
        other.release()
    assert raw.exists(name)
    assert holder.release()


@pytest.mark.file
def test_release_by_another_thread_after_its_time_out_frees_nothing(
    name: str, client: fencelock.Client
) -> None:
    lock = DistributedLock(name, blocking_timeout=0.05)
    assert lock.acquire(timeout=HANG_LIMIT)

    def contend() -> list[str]:
        caught = []
        try:
            lock.acquire()
        except fencelock.AcquireTimeoutError as error:
            caught.append(error.kind)
        finally:
            # Careless callers release even after a timeout.
            try:
                lock.release()
            except fencelock.NotHeldError as error:
                caught.append(error.kind)
        return caught

    assert in_thread(contend) == ["acquire_timeout", "not_held"]
    assert client.inspect(name).holders
    assert lock.lease is not None
    assert lock.lease.is_held()
    assert lock.release()


@pytest.mark.file
def test_any_thread_releases_if_it_is_not_thread_local(name: str, client: fencelock.Client) -> None:
    lock = DistributedLock(name, thread_local=False, blocking_timeout=0.1)
    assert lock.acquire(timeout=HANG_LIMIT)
    # This waits instead of raising `WouldDeadlockError`, as any thread may release meanwhile.
    with pytest.raises(fencelock.AcquireTimeoutError):
        in_thread(lock.acquire)
    assert in_thread(lock.release)
    assert not client.inspect(name).holders
    with pytest.raises(fencelock.NotHeldError):
        lock.release()


def test_acquire_by_the_owner_would_deadlock(name: str) -> None:
    lock = DistributedLock(name)
    assert lock.acquire()
    for blocking in (True, False):
        with pytest.raises(fencelock.WouldDeadlockError, match=name):
            lock.acquire(blocking=blocking)
    assert lock.release()


def test_release_without_acquire_raises(name: str) -> None:
    with pytest.raises(fencelock.NotHeldError):
        DistributedLock(name).release()


def test_release_of_a_lost_lock_raises(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock(name)
    assert lock.acquire()
    raw.set(name, "somebody else")
    with pytest.raises(fencelock.LockLostError):
        lock.release()
    assert raw.get(name) == b"somebody else"
    raw.delete(name)
    assert lock.acquire()
    assert lock.release()


def test_owner_of_a_lost_lock_may_acquire_again(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock(name)
    assert lock.acquire()
    raw.delete(name)
    assert lock.lease is not None
    with pytest.raises(fencelock.LockLostError):
        lock.lease.renew()
    assert lock.acquire()
    assert lock.release()


def test_with_binds_the_lock_itself(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock(name)
    with lock as bound:
        assert bound is lock
        assert raw.exists(name)
    assert not raw.exists(name)
    with lock:
        assert lock.release()
    with pytest.raises(KeyError), lock:
        raise KeyError
    assert not raw.exists(name)


def dependency(lock: DistributedLock) -> Iterator[None]:
    with lock:
        yield


def test_with_releases_in_whatever_thread_it_ends(name: str, raw: redis.Redis) -> None:
    """Web frameworks run each step of a synchronous dependency on any thread of a pool."""
    lock = DistributedLock(name)
    with ThreadPoolExecutor(1) as one, ThreadPoolExecutor(1) as other:

        def in_request[T](
            thread: ThreadPoolExecutor, step: Callable[..., T], *args: Any
        ) -> Future[T]:
            return thread.submit(copy_context().run, step, *args)

        first, second = dependency(lock), dependency(lock)
        in_request(one, next, first).result(HANG_LIMIT)
        with pytest.raises(fencelock.NotHeldError):
            in_request(other, lock.release).result(HANG_LIMIT)
        # The second request waits on the same thread that entered for the first.
        waiting = in_request(one, next, second)
        eventually(lambda: waiters(raw, name) == 1, "the second request's wait")
        in_request(other, next, first, None).result(HANG_LIMIT)
        waiting.result(HANG_LIMIT)
        assert raw.exists(name)
        in_request(other, next, second, None).result(HANG_LIMIT)
        assert not raw.exists(name)


def test_with_does_not_release_the_lease_of_another_block(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock(name)
    first, second = dependency(lock), dependency(lock)
    next(first)
    lock.release()
    next(second)
    assert next(first, None) is None
    assert raw.exists(name)
    assert next(second, None) is None
    assert not raw.exists(name)


def test_body_may_release_and_acquire_again(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock(name)
    with lock:
        lock.release()
        lock.acquire()
        assert raw.exists(name)
    assert not raw.exists(name)
    with ExitStack() as stack:
        lock.acquire()
        stack.push(lock)
    assert not raw.exists(name)


def test_exit_raises_a_loss(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock(name)
    with pytest.raises(fencelock.LockLostError), lock:
        raw.delete(name)
    with pytest.raises(KeyError) as caught, lock:
        raw.delete(name)
        raise KeyError
    assert caught.value.__notes__


class Counting(DistributedLock):
    """A typical user's subclass."""

    def __init__(self, lock_name: str, owner: str) -> None:
        super().__init__(lock_name, ttl=600)
        self.owner = owner
        self.taken = 0

    def acquire(self, *args: Any, **kwargs: Any) -> bool:
        self.taken += 1
        return super().acquire(*args, **kwargs)


def test_subclasses_work_and_pickle(name: str) -> None:
    with Counting(name, "me") as lock:
        assert lock.taken == 1
        copy = pickle.loads(pickle.dumps(lock))
        assert (copy.lock_name, copy.owner, copy.taken) == (name, "me", 1)
        assert copy.lease is None
        with pytest.raises(fencelock.NotHeldError):
            copy.release()
        assert copy.acquire(blocking=False) is False
        assert lock.lease is not None
        assert lock.lease.is_held()
    assert copy.acquire()
    assert copy.release()


def test_pickles_as_its_options(name: str, url: str) -> None:
    lock = DistributedLock(name, url=url, ttl=3, blocking_timeout=None, thread_local=False)
    copy = pickle.loads(pickle.dumps(lock))
    for key in ("lock_name", "_url", "_ttl", "_limit", "_thread_local"):
        assert getattr(copy, key) == getattr(lock, key)
    with pytest.raises(TypeError), fencelock.connect(url) as client:
        pickle.dumps(DistributedLock(name, client=client))


def label_of(lock: DistributedLock, client: fencelock.Client) -> str:
    with lock:
        return client.inspect(lock.lock_name).holders[0].label


def test_the_holder_shows_its_label(client: fencelock.Client, name: str) -> None:
    lock = DistributedLock(name, label="billing")
    assert label_of(lock, client) == "billing"
    assert label_of(pickle.loads(pickle.dumps(lock)), client) == "billing"
    with pytest.raises(fencelock.InvalidArgumentError, match="128 bytes"):
        DistributedLock(name, label="x" * 129)


def test_the_default_label_names_the_host_and_the_process(
    client: fencelock.Client, name: str
) -> None:
    assert label_of(DistributedLock(name), client) == f"{socket.gethostname()} pid={os.getpid()}"


def test_changing_lock_name_changes_the_lock(name: str, raw: redis.Redis) -> None:
    lock = DistributedLock("something else")
    lock.lock_name = name
    with lock:
        assert raw.exists(name)


def test_client_may_be_given(client: fencelock.Client, url: str, name: str) -> None:
    with DistributedLock(name, client=client) as lock:
        assert lock.lease is not None
        assert client.inspect(name).holders
    with pytest.raises(fencelock.InvalidArgumentError):
        DistributedLock(name, url=url, client=client)


def test_one_client_per_url(own_server: Server, url: str) -> None:
    def client_of(lock: DistributedLock) -> object:
        return lock._current_client()

    shared = client_of(DistributedLock("a"))
    assert client_of(DistributedLock("b", url=url)) is shared
    assert client_of(DistributedLock("a", url=own_server.url)) is not shared


@pytest.mark.parametrize(
    ("at_creation", "at_first_use"), [(None, "chosen"), ("chosen", "other"), ("chosen", None)]
)
def test_the_first_use_reads_the_environment(
    monkeypatch: pytest.MonkeyPatch, name: str, at_creation: str | None, at_first_use: str | None
) -> None:
    """`load_dotenv()` often runs after a module has created its locks."""

    def set_store(store: str | None) -> None:
        monkeypatch.delenv("FENCELOCK_URL", raising=False)
        if store is not None:
            monkeypatch.setenv("FENCELOCK_URL", f"memory:{store}")

    monkeypatch.setattr(_distributed, "DEFAULT_URL", "memory:default")
    set_store(at_creation)
    lock, observer = DistributedLock(name), DistributedLock(name)
    copy = pickle.loads(pickle.dumps(lock))
    set_store(at_first_use)
    with fencelock.connect("memory:chosen") as client:
        for each in (lock, copy):
            with each:
                assert client.inspect(name).holders
                assert observer.locked()
        set_store("later")
        with lock:
            assert client.inspect(name).holders


def test_without_a_url_localhost_is_used_lazily_with_one_warning(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.delenv("FENCELOCK_URL")
    monkeypatch.setattr(_distributed, "_warned_of_default_url", [])
    locks = [DistributedLock("a") for _ in range(3)]
    assert not caplog.records
    assert {lock._current_client().server for lock in locks} == {"redis://localhost:6379/0"}
    warnings = [record for record in caplog.records if "FENCELOCK_URL" in record.getMessage()]
    assert [record.levelno for record in warnings] == [logging.WARNING]


def test_any_thread_releases_the_lease_of_the_only_caller(
    name: str, client: fencelock.Client
) -> None:
    lock = DistributedLock(name, client=client)

    def retry() -> None:
        with client.lock(name):
            assert not lock.acquire(blocking=False)
        assert lock.acquire()

    for acquire in (lock.acquire, retry, lock.acquire):
        in_thread(acquire)
        gc.collect()
        assert client._native.has_leases()
        assert in_thread(lock.release)
        assert not client.inspect(name).holders
        with pytest.raises(fencelock.NotHeldError):
            in_thread(lock.release)


@pytest.mark.parametrize("rival", ["failed", "waiting", "released", "lost"])
def test_no_other_thread_releases_once_two_callers_share_the_object(
    name: str, client: fencelock.Client, raw: redis.Redis, rival: str
) -> None:
    lock = DistributedLock(name, blocking_timeout=HANG_LIMIT)
    with ThreadPoolExecutor(1) as pool:
        if rival in ("released", "lost"):
            pool.submit(lock.acquire).result(HANG_LIMIT)
            pool.submit(lock.release if rival == "released" else lambda: raw.delete(name)).result()
        assert lock.acquire()
        if rival == "failed":
            assert not pool.submit(lock.acquire, False).result(HANG_LIMIT)
        elif rival == "waiting":
            pool.submit(lambda: lock.acquire() and lock.release())
            eventually(lambda: waiters(raw, name) == 1, "the rival's wait")
        with pytest.raises(fencelock.NotHeldError):
            in_thread(lock.release)
        assert lock.owned()
        assert lock.release()
        if rival == "lost":
            with pytest.raises(fencelock.LockLostError):
                pool.submit(lock.release).result(HANG_LIMIT)
    assert not client.inspect(name).holders


def test_a_request_that_fails_before_its_acquire_frees_no_other_lease(name: str) -> None:
    lock = DistributedLock(name)

    def handle(text: str) -> None:
        try:
            int(text)
            lock.acquire()
            with pytest.raises(fencelock.NotHeldError):
                in_thread(lambda: handle("no number"))
            assert lock.owned()
        finally:
            lock.release()

    handle("1")


@pytest.mark.parametrize("has_own_context", [True, False])
def test_a_generator_that_fails_before_its_acquire_frees_no_lease_of_its_thread(
    name: str, has_own_context: bool
) -> None:
    lock = DistributedLock(name)

    def dependency(text: str) -> Generator[None]:
        try:
            int(text)
            lock.acquire()
            yield
        finally:
            lock.release()

    holder, failing = dependency("1"), dependency("no number")
    next(holder)
    with pytest.raises(fencelock.NotHeldError):
        Context().run(next, failing) if has_own_context else next(failing)
    assert lock.locked()
    holder.close()
    assert not lock.locked()


def test_a_pools_release_after_a_failure_frees_no_lease_of_its_thread(name: str) -> None:
    """`asyncio.to_thread` runs each call in a new context, on whichever thread is idle."""
    lock, holder = DistributedLock(name), Context()
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(holder.run, lock.acquire).result(HANG_LIMIT)
        assert not in_thread(lambda: lock.acquire(blocking=False))
        with pytest.raises(fencelock.NotHeldError):
            pool.submit(Context().run, lock.release).result(HANG_LIMIT)
        assert pool.submit(holder.run, lock.release).result(HANG_LIMIT)
        # Without a rival, the thread's lease is the only one that a release can mean.
        assert pool.submit(Context().run, lock.acquire).result(HANG_LIMIT)
        assert pool.submit(Context().run, lock.release).result(HANG_LIMIT)


def test_a_generator_may_give_up_its_callers_lease_for_a_while(name: str) -> None:
    lock = DistributedLock(name)

    def unlocked() -> Generator[bool]:
        lock.release()
        yield lock.locked()
        lock.acquire()

    lock.acquire()
    assert list(unlocked()) == [False]
    assert lock.release()


def test_a_generator_releases_through_helpers_in_any_thread(name: str) -> None:
    lock = DistributedLock(name)

    def take() -> None:
        lock.acquire()

    def give() -> None:
        lock.release()

    def dependency() -> Generator[None]:
        take()
        try:
            yield
        finally:
            give()

    request = dependency()
    next(request)
    assert not in_thread(lambda: lock.acquire(blocking=False))
    in_thread(request.close)
    assert not lock.locked()


def holding(lock: DistributedLock) -> Generator[None]:
    lock.acquire()
    try:
        yield
    finally:
        lock.release()


@pytest.mark.parametrize("text", ["0", "no number"])
def test_a_failed_job_frees_no_lease_of_a_generator_in_its_thread(name: str, text: str) -> None:
    """Unlike FastAPI's pool, `ThreadPoolExecutor` runs all jobs of a thread in one context."""
    lock = DistributedLock(name)

    def job() -> None:
        try:
            lock.acquire(timeout=int(text))
        finally:
            lock.release()

    request = holding(lock)
    next(request)
    with pytest.raises(fencelock.NotHeldError):
        job()
    assert lock.locked()
    request.close()
    assert not lock.locked()


@pytest.mark.parametrize("uses_with", [False, True])
def test_a_job_that_returns_early_frees_no_lease_of_a_generator(name: str, uses_with: bool) -> None:
    lock = DistributedLock(name)

    def in_block() -> Generator[None]:
        with lock:
            yield

    def job(release: str) -> None:
        try:
            if not release:
                return
            lock.acquire()
        finally:
            lock.release()

    request = in_block() if uses_with else holding(lock)
    next(request)
    with pytest.raises(fencelock.NotHeldError):
        job(release="")
    assert lock.locked()
    request.close()
    assert not lock.locked()


@pytest.mark.parametrize("text", ["", "no number"])
def test_a_job_that_skips_its_helpers_acquire_frees_no_other_lease(name: str, text: str) -> None:
    lock = DistributedLock(name)

    def take(timeout: float) -> None:
        lock.acquire(timeout=timeout)

    def give() -> None:
        lock.release()

    def job(text: str, work: Callable[[], None]) -> None:
        try:
            if not text:
                return
            take(float(text))
            work()
        finally:
            with suppress(ValueError):
                int(text)
            for release in [give]:
                release()

    def run_second_job() -> None:
        with pytest.raises(fencelock.NotHeldError):
            in_thread(lambda: job(text, run_second_job))
        assert lock.locked()

    job(str(HANG_LIMIT), run_second_job)
    assert not lock.locked()


def test_the_helpers_of_one_dispatcher_hand_a_lease_to_another_thread(name: str) -> None:
    lock = DistributedLock(name)

    def take() -> None:
        lock.acquire()

    def give(reason: str) -> None:
        try:
            assert reason == "done"
        finally:
            lock.release()

    def dispatch(message: str) -> None:
        if message == "begin":
            take()
            return
        while True:
            try:
                SimpleQueue().get_nowait()
            except Empty:
                break
        # Python compiles this call twice and behind a handler, as it does one in a `finally`.
        give("done" if message else "failed")

    dispatch("begin")
    in_thread(lambda: dispatch("end"))
    assert not lock.locked()


def test_the_callback_of_a_failed_task_releases_the_lease_of_another_task(name: str) -> None:
    lock = DistributedLock(name)
    has_callback = threading.Event()

    def work() -> None:
        has_callback.wait(HANG_LIMIT)
        raise OSError

    with ThreadPoolExecutor(1) as starters, ThreadPoolExecutor(1) as workers:
        assert starters.submit(lambda: lock.acquire()).result(HANG_LIMIT)
        workers.submit(work).add_done_callback(lambda _: lock.release())
        has_callback.set()
    assert not lock.locked()


def test_a_function_releases_what_it_has_acquired_in_another_context(name: str) -> None:
    lock = DistributedLock(name)

    def take() -> None:
        lock.acquire()

    try:
        Context().run(take)
    finally:
        lock.release()
    assert not lock.locked()


def test_a_script_that_skips_a_bare_acquire_frees_no_other_lease(name: str, tmp_path: Path) -> None:
    lock = DistributedLock(name)
    script = tmp_path / "job.py"
    script.write_text("try:\n    acquire(timeout=float('x'))\nfinally:\n    release()\n")
    methods = {"acquire": lock.acquire, "release": lock.release}
    lock.acquire()
    with pytest.raises(fencelock.NotHeldError):
        in_thread(lambda: runpy.run_path(str(script), methods))
    assert lock.locked()
    lock.release()


def test_a_failure_counts_until_the_callers_next_acquire_of_that_object(name: str) -> None:
    lock = DistributedLock(name)
    request = holding(lock)
    Context().run(next, request)
    assert not lock.acquire(blocking=False)
    with DistributedLock(f"{name}-audit"):
        pass
    for _ in range(2):
        assert not lock.owned()
        with pytest.raises(fencelock.NotHeldError):
            lock.release()
    request.close()
    assert lock.acquire()
    assert lock.release()


def test_a_consumer_that_fails_releases_what_its_generator_has_claimed(name: str) -> None:
    lock = DistributedLock(name)

    def consume(claims: Iterator[bool]) -> None:
        for _ in claims:
            threading.Semaphore().acquire()
            try:
                int("no number")
            finally:
                lock.release()

    with pytest.raises(ValueError, match="no number"):
        consume(one.acquire() for one in [lock])
    assert not lock.locked()


def test_a_task_releases_what_a_helper_of_its_parent_has_acquired(name: str) -> None:
    lock = DistributedLock(name)

    async def call(function: Callable[[], bool]) -> bool:
        return function()

    async def main() -> None:
        assert await call(lock.acquire)
        assert not in_thread(lambda: lock.acquire(blocking=False))
        assert await asyncio.create_task(call(lock.release))

    asyncio.run(main())


@pytest.mark.parametrize("is_shared", [False, True])
@pytest.mark.parametrize("is_elsewhere", [False, True])
def test_a_generator_that_is_dropped_releases_its_lease(
    name: str, is_shared: bool, is_elsewhere: bool
) -> None:
    lock = DistributedLock(name)
    streams = [holding(lock)]
    next(streams[0])
    if is_shared:
        assert not in_thread(lambda: lock.acquire(blocking=False))
    in_thread(streams.clear) if is_elsewhere else streams.clear()
    assert not lock.locked()


def test_a_caller_may_give_up_its_generators_lease_for_a_while(name: str) -> None:
    lock = DistributedLock(name)
    with contextmanager(holding)(lock):
        try:
            int("no number")
        except ValueError:
            lock.release()
            assert not lock.locked()
            lock.acquire()
    assert not lock.locked()


def test_a_generator_sees_its_lease_in_any_thread(name: str) -> None:
    lock = DistributedLock(name)

    def dependency() -> Generator[object]:
        lock.acquire()
        yield lock.lease
        yield lock.lease, lock.owned(), lock.fence, lock.reacquire()
        lock.release()
        yield lock.owned()

    request = dependency()
    lease = next(request)
    assert isinstance(lease, fencelock.Lease)
    assert not in_thread(lock.owned)
    assert in_thread(lambda: next(request)) == (lease, True, lease.fence, True)
    assert in_thread(lambda: next(request)) is False


def test_a_generator_owns_the_lease_of_a_generator_that_ended_inside_it(name: str) -> None:
    lock = DistributedLock(name)

    def dependency() -> Generator[None]:
        assert all(one.acquire() for one in [lock])
        try:
            yield
        finally:
            assert all(one.release() for one in [lock])

    request = dependency()
    next(request)
    assert not in_thread(lambda: lock.acquire(blocking=False))
    in_thread(request.close)
    assert not lock.locked()


def test_an_error_before_an_acquire_frees_no_lease_that_a_service_holds(name: str) -> None:
    lock = DistributedLock(name)

    def start() -> None:
        lock.acquire()

    def handle() -> None:
        try:
            int("no number")
            lock.acquire()
        finally:
            lock.release()

    start()
    with pytest.raises(fencelock.NotHeldError):
        in_thread(handle)
    assert lock.release()


def test_a_worker_that_fails_releases_the_lease_that_it_was_handed(name: str) -> None:
    lock = DistributedLock(name)

    def work() -> None:
        try:
            int("no number")
        except ValueError:
            lock.release()
            lock.acquire()
        lock.release()

    lock.acquire()
    in_thread(work)
    assert not lock.locked()


def test_a_function_releases_the_lease_that_a_pool_acquired_for_it(name: str) -> None:
    lock = DistributedLock(name)
    with ThreadPoolExecutor(1) as pool:
        pool.submit(lock.acquire).result(HANG_LIMIT)
    assert lock.release()
    assert not lock.locked()


def test_a_shared_object_gives_up_the_lease_of_an_ended_thread(
    name: str, client: fencelock.Client, recwarn: pytest.WarningsRecorder
) -> None:
    lock = DistributedLock(name, client=client, ttl=600)
    with lock:
        pass
    in_thread(lock.acquire)
    gc.collect()
    assert not client._native.has_leases()


def test_a_failed_request_frees_no_lease_that_its_thread_took_for_another(name: str) -> None:
    lock, first = DistributedLock(name), Context()

    def careless_request() -> None:
        try:
            lock.acquire(timeout=0)
        finally:
            lock.release()

    first.run(lock.acquire)
    with pytest.raises(fencelock.NotHeldError):
        Context().run(careless_request)
    assert first.run(lock.release)


def test_a_generator_releases_its_own_lease_in_any_thread(name: str, raw: redis.Redis) -> None:
    """FastAPI runs each half of a dependency on any thread, in a context of its own."""
    lock = DistributedLock(name, blocking_timeout=HANG_LIMIT)

    def request(blocking: bool = True) -> Generator[bool]:
        try:
            yield lock.acquire(blocking)
        finally:
            lock.release()

    first, second, careless = request(), request(), request(blocking=False)
    with ThreadPoolExecutor(1) as pool:
        assert pool.submit(Context().run, next, first).result(HANG_LIMIT)
        assert not in_thread(lambda: next(careless))
        with pytest.raises(fencelock.NotHeldError):
            pool.submit(Context().run, next, careless).result(HANG_LIMIT)
        waiting = pool.submit(Context().run, next, second)
        eventually(lambda: waiters(raw, name) == 1, "the second request's wait")
        in_thread(first.close)
        assert waiting.result(HANG_LIMIT)
    gc.collect()
    in_thread(second.close)
    assert not raw.exists(name)


def test_max_hold_frees_the_lock(name: str, client: fencelock.Client) -> None:
    lock = pickle.loads(pickle.dumps(DistributedLock(name, ttl=600, max_hold=0.5)))
    assert lock.acquire()
    with client.lock(name).acquire(HANG_LIMIT), pytest.raises(fencelock.LockLostError) as lost:
        lock.release()
    assert lost.value.reason == "max_hold"


@pytest.mark.file
def test_zero_and_one_mean_false_and_true(client: fencelock.Client, name: str) -> None:
    lock: Any = DistributedLock(name, client=client, blocking_timeout=0.05)
    for number in (0, 1):
        assert lock.acquire(number) is True
        lock.release()
    with client.lock(name):
        assert lock.acquire(0) is False
        with pytest.raises(fencelock.AcquireTimeoutError):
            lock.acquire(1)
