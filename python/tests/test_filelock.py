"""`fencelock.filelock` with the real filelock, whose own tests run in conformance/suites."""

import asyncio
import errno
import gc
import os
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from unittest import mock

import filelock
import pytest

import fencelock
from conftest import HANG_LIMIT, Program, Server, eventually
from fencelock import aio
from fencelock.filelock import AsyncFileLock, FileLock, _holds

pytestmark = [pytest.mark.file, pytest.mark.usefixtures("url")]


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "new" / "a.lock"


def name_of(path: Path) -> str:
    return _holds.lock_name(_holds.resolve(str(path)))


def fence_of(path: Path) -> int:
    with FileLock(path, timeout=HANG_LIMIT) as lock:
        return lock.fence


def test_old_and_new_exclude_each_other(path: Path, client: fencelock.Client) -> None:
    with FileLock(path), pytest.raises(filelock.Timeout):
        filelock.FileLock(path).acquire(timeout=0)
    with ThreadPoolExecutor() as pool, filelock.FileLock(path, timeout=0):
        with pytest.raises(filelock.Timeout):
            FileLock(path).acquire(timeout=0.01)
        assert not client.inspect(name_of(path)).holders
        waiter = pool.submit(fence_of, path)
        eventually(lambda: client.inspect(name_of(path)).holders)
        assert not waiter.done()
    assert waiter.result()


def test_the_locks_are_instances_of_filelocks_classes(path: Path) -> None:
    blocking: object = FileLock(path)
    awaiting: object = AsyncFileLock(path)
    assert isinstance(blocking, filelock.BaseFileLock)
    assert isinstance(blocking, filelock.FileLock)
    assert not isinstance(blocking, filelock.BaseAsyncFileLock)
    assert isinstance(awaiting, filelock.BaseAsyncFileLock)


def test_a_waiter_sleeps_before_it_joins_the_queue(path: Path, client: fencelock.Client) -> None:
    lock = FileLock(path, poll_interval=0.3, thread_local=False)
    with ThreadPoolExecutor() as pool, FileLock(path):
        began = time.monotonic()
        pool.submit(lock.acquire)
        eventually(lambda: client.inspect(name_of(path)).waiters == 1)
        assert time.monotonic() - began >= 0.3
    lock.release()


def test_waiters_are_served_in_turn(path: Path, client: fencelock.Client) -> None:
    waiters = []
    with ThreadPoolExecutor(3) as pool, FileLock(path):
        for _ in range(3):
            waiters.append(pool.submit(fence_of, path.parent / "." / path.name))
            eventually(lambda: client.inspect(name_of(path)).waiters == len(waiters))
    assert waiters[0].result() < waiters[1].result() < waiters[2].result()


def test_a_lost_lease_lets_nobody_in(path: Path, client: fencelock.Client) -> None:
    def fence_in_store() -> int | None:
        return next((one.fence for one in client.inspect(name_of(path)).holders), None)

    with ThreadPoolExecutor() as pool, FileLock(path) as lock:
        client.force_release(name_of(path))
        with pytest.raises(filelock.Timeout):
            FileLock(path).acquire(blocking=False)
        assert lock.is_locked
        waiter = pool.submit(fence_of, path)
        eventually(fence_in_store)
        stale = fence_in_store()
        client.force_release(name_of(path))
        eventually(fence_in_store, "the waiter's second lease")
    assert waiter.result() != stale


def test_a_lease_that_ends_just_before_the_file_is_locked_is_not_used(
    path: Path, client: fencelock.Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    try_file, stale = FileLock._try_lock_file, list[int]()

    def lose_first(lock: FileLock, file: str, lease: fencelock.Lease) -> bool:
        if not stale:
            stale.append(lease.fence)
            client.force_release(lease.name)
            eventually(lambda: not lease.is_held())
        return try_file(lock, file, lease)

    monkeypatch.setattr(FileLock, "_try_lock_file", lose_first)
    assert fence_of(path) > stale[0]


ACROSS_TASKS = """
import asyncio
from fencelock.filelock import FileLock

async def main():
    try:
        FileLock({path!r}).acquire()
    except RuntimeError as error:
        print(str(error).split(":")[0])

with FileLock({path!r}):
    asyncio.run(main())
"""


def test_a_task_detects_a_deadlock_with_its_thread(
    path: Path, program: Callable[[str], Program]
) -> None:
    assert program(ACROSS_TASKS.format(path=str(path))).end() == (0, "Deadlock\n")


def test_the_lock_is_reentrant_and_detects_a_deadlock(path: Path) -> None:
    lock = FileLock(path, is_singleton=True)

    @lock
    def inner() -> int:
        with FileLock(str(path), -1, is_singleton=True), pytest.raises(RuntimeError):
            FileLock(path).acquire()
        return lock.lock_counter

    with lock.acquire():
        assert inner() == 2
    assert not lock.is_locked
    assert not hasattr(lock, "fence")
    with pytest.raises(ValueError, match="timeout"):
        FileLock(path, 5, is_singleton=True)


def test_errors_begin_with_filelocks_text(path: Path) -> None:
    def text_of(call: Callable[[], object]) -> str:
        with pytest.raises((RuntimeError, ValueError)) as caught:
            call()
        return str(caught.value)

    async def texts_of(module: Any) -> list[str]:
        with module.FileLock(path, is_singleton=True):
            texts = [
                text_of(module.FileLock(path).acquire),
                text_of(lambda: module.FileLock(path, timeout=5, is_singleton=True)),
                text_of(module.AsyncFileLock(path).__enter__),
            ]
        async with module.AsyncFileLock(path):
            with pytest.raises(RuntimeError) as caught:
                await module.AsyncFileLock(path).acquire()
        return [*texts, str(caught.value)]

    old, new = asyncio.run(texts_of(filelock)), asyncio.run(texts_of(fencelock.filelock))
    assert [ours[: len(theirs)] for theirs, ours in zip(old, new, strict=True)] == old


def test_threads_share_a_hold_only_without_thread_local(path: Path) -> None:
    with ThreadPoolExecutor() as pool:
        with FileLock(path) as lock, pytest.raises(filelock.Timeout):
            pool.submit(lock.acquire, 0).result()
        lock = FileLock(path, thread_local=False)
        with lock.acquire():
            pool.submit(lock.acquire, 0).result()
        pool.submit(lock.release).result()
    assert not lock.is_locked


def test_garbage_collection_releases(tmp_path: Path) -> None:
    path = tmp_path / ("long" * 30) if sys.platform == "win32" else tmp_path / ("long/" * 120)
    FileLock(path / "a").acquire()
    gc.collect(0)
    FileLock(path / "a").acquire(blocking=False)


def test_a_cancelled_task_leaves_nothing(path: Path, client: fencelock.Client) -> None:
    async def main() -> None:
        for holder in (filelock.FileLock(path), FileLock(path)):
            lock = AsyncFileLock(path)
            with holder:
                waiter = asyncio.create_task(lock.acquire())
                ours = 1 + isinstance(holder, FileLock)
                while len((seen := client.inspect(name_of(path))).holders) + seen.waiters < ours:
                    await asyncio.sleep(0.002)
                waiter.cancel()
                await asyncio.wait([waiter])
            async with await lock.acquire(timeout=HANG_LIMIT), lock:
                assert lock.lock_counter == 2

    asyncio.run(asyncio.wait_for(main(), HANG_LIMIT))


@pytest.mark.parametrize("store", ["a.txt/locks.db", "a.txt", "."])
def test_without_a_store_the_systems_lock_excludes(
    store: str, path: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def in_asyncio() -> None:
        async with AsyncFileLock(path):
            with pytest.raises(filelock.Timeout):
                filelock.FileLock(path).acquire(timeout=0)

    (tmp_path / "a.txt").write_text("no store" * 1000)
    monkeypatch.setenv("FENCELOCK_URL", f"file:{tmp_path / store}")
    with FileLock(path) as lock:
        for kind in (FileLock, filelock.FileLock):
            with pytest.raises(filelock.Timeout):
                kind(path).acquire(timeout=0.01)
        with pytest.raises(fencelock.UnsupportedError, match="FENCELOCK_URL"):
            _ = lock.fence
        assert not hasattr(lock, "fence")
    asyncio.run(in_asyncio())
    FileLock(path).acquire(timeout=0)
    gc.collect()
    filelock.FileLock(path).acquire(timeout=0)


def test_the_errors_of_a_given_client_are_raised(path: Path, client: fencelock.Client) -> None:
    client.close()
    with pytest.raises(fencelock.ClosedError):
        FileLock(path, client=client).acquire()


FORK = """
import os, sys
sys.modules["filelock"] = None
from fencelock.filelock import FileLock, Timeout

lock = FileLock(PATH)
lock.acquire()
if os.fork() == 0:
    lock.release()
    try:
        lock.acquire(timeout=0)
    except Timeout as error:
        print(lock.is_locked, error.lock_file == PATH, flush=True)
    sys.stdin.read()
    os._exit(0)
os.wait()
"""


@pytest.mark.unix("fork")
def test_a_child_does_not_keep_the_lock_of_a_killed_parent(
    path: Path, program: Callable[[str], Program]
) -> None:
    parent = program(f"PATH = {str(path)!r}{FORK}")
    parent.expect("False True")
    with pytest.raises(filelock.Timeout):
        filelock.FileLock(path).acquire(timeout=0)
    parent.process.kill()
    assert fence_of(path)


@pytest.mark.unix("links")
def test_a_link_is_refused(tmp_path: Path) -> None:
    os.symlink(tmp_path / "elsewhere", tmp_path / "link")
    for _ in range(2):
        with pytest.raises(OSError, match="symbolic link"):
            FileLock(tmp_path / "link").acquire(timeout=0)


DAEMON_WAITER = """
import os, threading, time
os.makedirs(os.path.dirname(PATH), exist_ok=True)
os.environ["FENCELOCK_URL"] = "file:" + PATH + ".db"
import fencelock
from fencelock.filelock import FileLock, _holds

held, client = FileLock(PATH), fencelock.connect()
held.acquire()
threading.Thread(target=FileLock(PATH).acquire, daemon=True).start()
while not client.inspect(_holds.lock_name(_holds.resolve(PATH))).waiters:
    time.sleep(0.01)
# The thread gets time to log whatever it would.
fencelock._process._events.at_stop(lambda: time.sleep(0.3))
"""


def test_a_daemon_thread_that_waits_at_the_exit_reports_no_failure(
    program: Callable[[str], Program], path: Path
) -> None:
    logs = "import logging; logging.getLogger('fencelock').addHandler(logging.lastResort)\n"
    code, output = program(f"PATH = {str(path)!r}\n{logs}{DAEMON_WAITER}").end()
    assert code == 0, output
    assert "the system's lock alone" not in output


WITHOUT_THREADS = """
import asyncio, os
os.environ["FENCELOCK_URL"] = "file:" + PATH + ".db"
# No thread of the extension can get a stack of this size.
os.environ["RUST_MIN_STACK"] = str(2**60)
from fencelock.filelock import AsyncFileLock, FileLock

async def in_asyncio():
    async with AsyncFileLock(PATH, timeout=HANG_LIMIT):
        print("held")

for _ in range(5):
    with FileLock(PATH, timeout=HANG_LIMIT):
        print("held")
    asyncio.run(in_asyncio())
"""


@pytest.mark.unix("a thread's stack size")
def test_without_the_engines_thread_the_systems_lock_is_used(
    program: Callable[[str], Program], path: Path
) -> None:
    assert program(f"PATH = {str(path)!r}\n{WITHOUT_THREADS}").end() == (0, "held\n" * 10)


WITHOUT_PYTHON_THREADS = """
import asyncio, logging, os, threading
os.environ["FENCELOCK_URL"] = "file:" + PATH + ".db"
logging.getLogger("fencelock").addHandler(logging.lastResort)
# No thread of Python can get a stack of this size.
threading.stack_size(2**60)
from fencelock.filelock import FileLock, Timeout

with FileLock(PATH, timeout=HANG_LIMIT):
    for _ in range(3):
        try:
            FileLock(PATH).acquire(timeout=0.05)
        except Timeout:
            print("timeout")
"""


@pytest.mark.unix("a thread's stack size")
def test_without_threads_a_wait_for_an_own_lock_times_out_and_warns_once(
    program: Callable[[str], Program], tmp_path: Path
) -> None:
    code, output = program(f"PATH = {str(tmp_path / 'a')!r}\n{WITHOUT_PYTHON_THREADS}").end()
    assert (code, output.count("timeout\n")) == (0, 3), output
    assert output.count("can't start its thread") == 1, output


@pytest.mark.unix("flock")
def test_without_flock_the_error_is_what_programs_catch(
    client: fencelock.Client, path: Path
) -> None:
    with mock.patch("fcntl.flock", side_effect=OSError(errno.ENOSYS, "Function not implemented")):
        with pytest.raises(NotImplementedError, match="SoftFileLock") as caught:
            FileLock(path).acquire()
    assert isinstance(caught.value, OSError)
    assert caught.value.errno == errno.ENOSYS
    assert not client.inspect(name_of(path)).holders


def test_a_failed_attempt_is_one_request(path: Path, request: pytest.FixtureRequest) -> None:
    def attempt_twice() -> None:
        with pytest.raises(filelock.Timeout):
            FileLock(path, client=client).acquire(blocking=False)
        with pytest.raises(filelock.Timeout):
            asyncio.run(AsyncFileLock(path, client=async_client).acquire(blocking=False))

    # As an argument, this fixture would conflict with the mark `file` of this module.
    server: Server = request.getfixturevalue("own_server")
    async_client = aio.connect(server.url, lazy=True)
    with fencelock.connect(server.url) as client, client.lock(name_of(path), ttl=300):
        eventually(lambda: server.count_scripts(attempt_twice) == 2)
    asyncio.run(async_client.close())
