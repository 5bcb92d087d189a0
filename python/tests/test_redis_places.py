"""A drop-in locks where its Redis client does, also if the client's settings don't say so."""

from __future__ import annotations

import asyncio
import copy
import ctypes
import functools
import gc
import logging
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest
import redis
import redis.asyncio

import fencelock
from conftest import HANG_LIMIT, Server, eventually, waiters
from fencelock._api import _servers
from fencelock._drop_in.places import Place
from fencelock._redis import _calls
from test_fenced import done, opened
from test_redis_clients import HOST, every_library
from test_redis_lock import UNTYPED, drop_in_of

TIMEOUT = 600


@pytest.fixture(autouse=True)
def _await_every_reply(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(_calls, "REPLY_TIMEOUT", HANG_LIMIT)
    monkeypatch.setattr(_calls, "SHORT_REPLY_TIMEOUT", HANG_LIMIT)


@pytest.fixture
def theirs(own_server: Server) -> Iterator[Any]:
    with redis.Redis(HOST, own_server.port) as client:
        yield client


def databases_with(server: Server, key: str) -> list[int]:
    def has_key(database: int) -> bool:
        with redis.Redis(HOST, server.port, database) as client:
            return bool(client.exists(key))

    return list(filter(has_key, range(6)))


@every_library
@pytest.mark.parametrize("token", [None, "chosen"])
def test_a_selected_database_is_followed(
    library: str, token: str | None, own_server: Server
) -> None:
    async def main() -> None:
        async with opened(library, own_server.port) as (theirs, _):
            for database in (3, 5, 0):
                await done(theirs.select(database))
                old, new = theirs.lock("a", TIMEOUT), drop_in_of(library)(theirs, "a", TIMEOUT)
                assert await done(old.acquire(token=token))
                assert not await done(new.acquire(blocking=False, token=token))
                await done(old.release())
                assert await done(new.acquire(blocking=False, token=token))
                assert databases_with(own_server, "a") == [database]
                await done(new.release())
            assert not await done(theirs.keys("*probe*"))

    asyncio.run(main())


@every_library
def test_a_first_lock_that_is_taken_only_in_the_named_database_is_free(
    library: str, own_server: Server, theirs: Any
) -> None:
    async def main() -> None:
        async with opened(library, own_server.port) as (client, _):
            await done(client.select(3))
            assert await done(drop_in_of(library)(client, "a", TIMEOUT).acquire(blocking=False))

    theirs.set("a", "other")
    asyncio.run(main())
    assert databases_with(own_server, "a") == [0, 3]


@every_library
def test_a_refused_first_lock_follows_the_check_of_another_call(
    library: str, own_server: Server, theirs: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        async with opened(library, own_server.port) as (client, _):
            await done(client.select(3))
            lock = drop_in_of(library)(client, "a", TIMEOUT)
            new_lock = lock._new_lock

            def move_first(*args: Any) -> Any:
                # Another call's check ends after this call has chosen its place.
                place = lock._find_place()
                place._select(3, *place._in_database(client.connection_pool, 3))
                return new_lock(*args)

            monkeypatch.setattr(lock, "_new_lock", move_first)
            assert await done(lock.acquire(blocking=False))

    theirs.set("a", "other")
    asyncio.run(main())
    assert databases_with(own_server, "a") == [0, 3]


@pytest.mark.parametrize("of_class", [False, True])
def test_the_check_uses_up_no_reply_of_a_stubbed_get(
    of_class: bool, own_server: Server, theirs: Any
) -> None:
    theirs.select(3)
    stub = mock.patch.object(redis.Redis if of_class else theirs, "get", side_effect=[b"page"])
    with stub, UNTYPED(theirs, "a", TIMEOUT):
        assert theirs.get("cache") == b"page"
        assert databases_with(own_server, "a") == [3]


@every_library
def test_a_selected_database_is_left_with_its_connection(library: str, own_server: Server) -> None:
    async def main() -> None:
        async with opened(library, own_server.port) as (theirs, _):
            await done(theirs.select(3))
            for database in (3, 0):
                lock = drop_in_of(library)(theirs, "a", TIMEOUT)
                assert await done(lock.acquire())
                assert databases_with(own_server, "a") == [database]
                await done(lock.release())
                await done(theirs.connection_pool.disconnect())

    asyncio.run(main())


@every_library
@pytest.mark.parametrize("token", [None, "chosen"])
def test_a_waiter_leaves_a_selected_database_with_its_connection(
    library: str, token: str | None, own_server: Server, theirs: Any
) -> None:
    async def main() -> None:
        async with opened(library, own_server.port) as (client, _):
            await done(client.select(3))
            lock = drop_in_of(library)(client, "a", TIMEOUT, thread_local=False)

            async def acquire() -> Any:
                return await done(await asyncio.to_thread(lock.acquire, token=token))

            waiting = asyncio.create_task(acquire())
            await asyncio.to_thread(eventually, lambda: waiters(theirs, "a"))
            await done(client.connection_pool.disconnect())
            theirs.delete("a")
            assert await waiting
            assert databases_with(own_server, "a") == [0]
            await done(lock.release())

    theirs.select(3)
    theirs.set("a", "old")
    asyncio.run(main())


@every_library
def test_a_selection_by_another_client_of_the_pool_is_followed(
    library: str, own_server: Server
) -> None:
    async def main() -> None:
        async with opened(library, own_server.port) as (theirs, _):
            sibling = type(theirs)(connection_pool=theirs.connection_pool)
            # The first lock stays held, so a wait for it in its database would never end.
            for database in (0, 3):
                assert await done(drop_in_of(library)(theirs, "a", TIMEOUT).acquire(blocking=False))
                assert databases_with(own_server, "a")[-1] == database
                await done(sibling.select(3))

    asyncio.run(main())


@every_library
@pytest.mark.parametrize("change", ["pool", "connection of an override"])
def test_a_waiter_follows_a_client_that_has_locked_before(
    library: str, change: str, own_server: Server, theirs: Any
) -> None:
    async def main() -> None:
        async with (
            opened(library, own_server.port) as (client, _),
            opened(library, own_server.port) as (other, _),
        ):
            if change == "pool":
                client.connection_pool.connection_kwargs["db"] = 3
                await done(client.connection_pool.disconnect())
                client.connection_pool.reset()
            else:
                client.execute_command = functools.partial(client.execute_command)
                await done(client.select(3))
            lock = drop_in_of(library)(client, "a", TIMEOUT, thread_local=False)

            async def acquire() -> Any:
                return await done(await asyncio.to_thread(lock.acquire))

            assert await acquire()
            assert databases_with(own_server, "a") == [3]
            await done(lock.release())
            theirs.set("a", "old")
            waiting = asyncio.create_task(acquire())
            await asyncio.to_thread(eventually, lambda: waiters(theirs, "a"))
            await done(client.connection_pool.disconnect())
            if change == "pool":
                client.connection_pool = other.connection_pool
            theirs.delete("a")
            assert await waiting
            assert databases_with(own_server, "a") == [0]
            await done(lock.release())

    theirs.select(3)
    asyncio.run(main())


@every_library
def test_the_database_of_a_client_with_an_override_is_followed(
    library: str, own_server: Server
) -> None:
    async def main() -> None:
        async with opened(library, own_server.port) as (theirs, _):
            theirs.execute_command = functools.partial(theirs.execute_command)
            for database in (3, 5, 0):
                await done(theirs.select(database))
                lock = drop_in_of(library)(theirs, "a", TIMEOUT)
                assert await done(lock.acquire())
                assert databases_with(own_server, "a") == [database]
                await done(lock.release())
                assert not await done(theirs.keys("*probe*"))

    asyncio.run(main())


def test_the_callbacks_of_a_client_can_be_copied(theirs: Any) -> None:
    with UNTYPED(theirs, "a", TIMEOUT):
        assert copy.deepcopy(theirs.response_callbacks)["SELECT"](b"OK") is True


def test_simultaneous_first_locks_stay_in_a_selected_database(own_server: Server) -> None:
    async def main() -> None:
        async with opened("redis.asyncio", own_server.port) as (theirs, _):
            await theirs.select(3)
            locks = [fencelock.redis.asyncio.Lock(theirs, name, TIMEOUT) for name in "abcdef"]
            assert all(await asyncio.gather(*(lock.acquire() for lock in locks)))

    asyncio.run(main())
    assert [databases_with(own_server, name) for name in "abcdef"] == [[3]] * 6


def test_a_move_keeps_the_timeout_of_its_acquire(theirs: Any, own_server: Server) -> None:
    with redis.Redis(HOST, own_server.port) as other, ThreadPoolExecutor() as pool:
        other.set("a", "old")
        theirs.select(3)
        take = fencelock.Lock._take
        with mock.patch.object(fencelock.Lock, "_take", autospec=True, side_effect=take) as spy:
            waiting = pool.submit(UNTYPED(theirs, "a", TIMEOUT).acquire, blocking_timeout=TIMEOUT)
            eventually(lambda: waiters(other, "a"))
            other.delete("a")
            assert waiting.result()
    first, second = (call.args[1] for call in spy.call_args_list)
    assert first == TIMEOUT > second


def test_a_client_that_keeps_moving_gets_no_lock(theirs: Any, own_server: Server) -> None:
    read_back, databases = Place.read_back, iter(range(1, 6))

    def move_and_read_back(*args: Any) -> Any:
        theirs.select(next(databases))
        return read_back(*args)

    with (
        mock.patch.object(Place, "read_back", move_and_read_back),
        pytest.raises(redis.ConnectionError, match="different databases"),
    ):
        UNTYPED(theirs, "a", TIMEOUT).acquire()
    assert not databases_with(own_server, "a")


def test_the_clients_of_former_databases_are_closed(theirs: Any, own_server: Server) -> None:
    for database in range(16):
        with redis.Redis(HOST, own_server.port, database) as client, UNTYPED(client, "a", TIMEOUT):
            pass

    def count_databases() -> int:
        # One collection frees a pool, and only the next one its place.
        gc.collect()
        return len({client["db"] for client in theirs.client_list()})

    # Beside the recent clients, the test has one connection and the last pool's place another.
    most = (_servers._recent_clients.maxlen or 0) + 2
    eventually(lambda: count_databases() <= most)


def test_a_token_finds_its_lock_in_a_selected_database(theirs: Any) -> None:
    theirs.select(3)
    theirs.set("a", "token")
    UNTYPED(theirs, "a").do_release("token")
    assert not theirs.exists("a")


def test_an_ordinary_pool_pays_one_read(theirs: Any) -> None:
    def lock(name: int) -> None:
        with UNTYPED(redis.Redis(connection_pool=theirs.connection_pool), str(name), TIMEOUT):
            pass

    send = redis.Redis.execute_command
    with mock.patch.object(redis.Redis, "execute_command", autospec=True, side_effect=send) as spy:
        for name in range(5):
            lock(name)
    assert [call.args[1:] for call in spy.call_args_list] == [("GET", "0")]


@pytest.mark.parametrize("method", ["execute_command", "set"])
def test_a_patched_library_that_renames_keys_is_refused(method: str, theirs: Any) -> None:
    send = redis.Redis.execute_command

    def send_renamed(self: Any, command: str, *args: Any, **options: Any) -> Any:
        renames = command in ("SET", "GET", "DEL")
        return send(
            self, command, *([f"tenant:{args[0]}", *args[1:]] if renames else args), **options
        )  # type: ignore[no-untyped-call]

    def set_elsewhere(_self: Any, key: str, *args: Any, **options: Any) -> Any:
        return send(theirs, "SET", f"tenant:{key}", args[0], "NX")  # type: ignore[no-untyped-call]

    patch = send_renamed if method == "execute_command" else set_elsewhere
    with mock.patch.object(redis.Redis, method, patch):
        for _ in range(2):
            with pytest.raises(fencelock.InvalidArgumentError, match="does not write its keys"):
                UNTYPED(theirs, "a", TIMEOUT).acquire()
    assert not theirs.exists("a")


@pytest.mark.parametrize("reply", [None, mock.DEFAULT, redis.ResponseError("NOPERM")], ids=str)
def test_a_failed_or_stale_read_refuses_nothing(reply: object, theirs: Any) -> None:
    with mock.patch.object(redis.Redis, "execute_command", side_effect=[reply] * 100) as spy:
        for _ in range(10):
            with UNTYPED(theirs, "a", TIMEOUT):
                pass
    assert 0 < spy.call_count < 10


def test_a_blocked_client_delays_only_the_first_lock(
    own_server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    kind: Any = redis.BlockingConnectionPool
    pool = kind(host=HOST, port=own_server.port, max_connections=1, timeout=None)
    theirs, busy = redis.Redis(connection_pool=pool), pool.get_connection()
    for limit in (0.01, 10 * HANG_LIMIT):
        monkeypatch.setattr(_calls, "REPLY_TIMEOUT", limit)
        with UNTYPED(theirs, "a", TIMEOUT):
            assert databases_with(own_server, "a") == [0]
    pool.release(busy)
    eventually(lambda: not is_checking())
    pool.disconnect()


@pytest.mark.parametrize("token", [None, "chosen"])
def test_the_late_answer_of_a_busy_client_serves_the_next_lock(
    token: str | None,
    own_server: Server,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(_calls, "REPLY_TIMEOUT", 0.01)
    kind: Any = redis.BlockingConnectionPool
    pool = kind(host=HOST, port=own_server.port, max_connections=1, timeout=None)
    theirs = redis.Redis(connection_pool=pool)
    theirs.select(3)
    for database in (0, 3):
        busy, lock = pool.get_connection(), UNTYPED(theirs, "a", TIMEOUT)
        assert lock.acquire(token=token)
        found = databases_with(own_server, "a")
        lock.release()
        pool.release(busy)
        eventually(lambda: not is_checking())
        assert found == [database]
    assert caplog.text.count("too busy") == 1
    pool.disconnect()


@pytest.fixture
def blocked(own_server: Server, monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    """A client whose only connection is taken. A full wait for its reply outlasts the test."""
    monkeypatch.setattr(_calls, "REPLY_TIMEOUT", 10 * HANG_LIMIT)
    kind: Any = redis.BlockingConnectionPool
    pool = kind(host=HOST, port=own_server.port, max_connections=1, timeout=None)
    busy = pool.get_connection()
    yield redis.Redis(connection_pool=pool)
    pool.release(busy)
    eventually(lambda: not is_checking())
    pool.disconnect()


def is_checking() -> bool:
    return any(thread.name == "fencelock-key-check" for thread in threading.enumerate())


@pytest.mark.parametrize("options", [{"blocking": False}, {"timeout": 1}], ids=str)
def test_a_blocked_client_does_not_delay_a_caller_in_a_hurry(
    options: dict[str, Any], blocked: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_calls, "SHORT_REPLY_TIMEOUT", 0.01)
    results: list[bool] = []
    lock = UNTYPED(blocked, "a", **options)
    threading.Thread(target=lambda: results.append(lock.acquire()), daemon=True).start()
    eventually(lambda: results == [True])


@pytest.mark.parametrize("token", [None, "chosen"])
def test_callers_in_a_hurry_wait_for_a_client_that_is_not_blocked(
    token: str | None, own_server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(_calls, "SHORT_REPLY_TIMEOUT", 0)

    async def main() -> None:
        async with opened("redis.asyncio", own_server.port, single_connection_client=True) as pair:
            theirs, names = pair[0], "abcdef"
            await theirs.select(3)
            await theirs.mset(dict.fromkeys(names, "old"))
            locks = [fencelock.redis.asyncio.Lock(theirs, name, TIMEOUT) for name in names]
            attempts = (lock.acquire(blocking=False, token=token) for lock in locks)
            assert not any(await asyncio.gather(*attempts))

    asyncio.run(main())


def test_an_exception_ends_the_wait_for_a_blocked_client(blocked: Any, own_server: Server) -> None:
    def acquire() -> None:
        with pytest.raises(KeyboardInterrupt):
            UNTYPED(blocked, "a").acquire()

    thread = threading.Thread(target=acquire, daemon=True)
    thread.start()
    eventually(is_checking)
    assert databases_with(own_server, "a") == [0]
    ctypes.pythonapi.PyThreadState_SetAsyncExc(
        ctypes.c_ulong(thread.ident or 0), ctypes.py_object(KeyboardInterrupt)
    )
    eventually(lambda: not thread.is_alive() and not databases_with(own_server, "a"))


@pytest.mark.parametrize("kind", ["pool", "blocking pool", "single connection"])
def test_a_patch_with_a_prefix_for_each_thread_is_refused(kind: str, own_server: Server) -> None:
    pool_class: Any = redis.BlockingConnectionPool if "blocking" in kind else redis.ConnectionPool
    pool = pool_class(host=HOST, port=own_server.port)
    theirs = redis.Redis(connection_pool=pool, single_connection_client="single" in kind)
    send: Any = redis.Redis.execute_command
    tenant = threading.local()
    tenant.prefix = "tenant:"

    def send_renamed(self: Any, command: str, *args: Any, **options: Any) -> Any:
        if command in ("SET", "GET", "DEL"):
            args = (getattr(tenant, "prefix", "") + args[0], *args[1:])
        return send(self, command, *args, **options)

    with (
        mock.patch.object(redis.Redis, "execute_command", send_renamed),
        pytest.raises(fencelock.InvalidArgumentError, match="does not write its keys"),
    ):
        UNTYPED(theirs, "a", TIMEOUT).acquire()
    pool.disconnect()


@pytest.mark.parametrize("library", ["redis", "redis.asyncio"])
@pytest.mark.parametrize("may_ask", [True, False])
def test_without_a_probe_a_database_is_followed_or_warned_of(
    library: str, may_ask: bool, theirs: Any, own_server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    rules = "+@all" if may_ask else "+@all -client|info"
    theirs.execute_command(f"ACL SETUSER exact on >secret ~a ~{{a* &* {rules}")

    async def main() -> None:
        login: dict[str, Any] = {"username": "exact", "password": "secret"}
        async with opened(library, own_server.port, **login) as (limited, _):
            await done(limited.select(3))
            lock = drop_in_of(library)(limited, "a", TIMEOUT)
            assert await done(lock.acquire())
            assert databases_with(own_server, "a") == [3 if may_ask else 0]
            await done(lock.release())

    asyncio.run(main())
    assert caplog.text.count("did not see a lock") == (0 if may_ask else 1)


def test_a_probe_is_found_although_another_connection_names_the_database(
    theirs: Any, own_server: Server
) -> None:
    for database in (3, 0):
        theirs.select(database)
        with UNTYPED(theirs, "a", TIMEOUT):
            pass
    theirs.select(3)
    with (
        mock.patch.object(redis.Redis, "client_info", return_value={"db": 0}),
        UNTYPED(theirs, "a", TIMEOUT),
    ):
        assert databases_with(own_server, "a") == [3]


def test_the_check_leaves_an_unused_asyncio_client_without_a_connection(own_server: Server) -> None:
    theirs = redis.asyncio.Redis(host=HOST, port=own_server.port)

    async def lock() -> None:
        async with fencelock.redis.asyncio.Lock(theirs, "a", TIMEOUT):
            pass

    async def use() -> None:
        async with theirs:
            assert not await theirs.exists("a")

    asyncio.run(lock())
    assert not any(idle.is_connected for idle in theirs.connection_pool._available_connections)
    asyncio.run(use())


def test_a_task_that_is_cancelled_during_the_check_frees_its_lock(own_server: Server) -> None:
    async def main() -> None:
        is_reading = asyncio.Event()

        async def send(*_: object, **_options: object) -> None:
            is_reading.set()
            await asyncio.Event().wait()

        with mock.patch.object(redis.asyncio.Redis, "execute_command", send):
            theirs = redis.asyncio.Redis(host=HOST, port=own_server.port)
            task = asyncio.create_task(fencelock.redis.asyncio.Lock(theirs, "a").acquire())
            await is_reading.wait()
            assert databases_with(own_server, "a") == [0]
            task.cancel()
            await asyncio.wait([task])

    asyncio.run(main())
    eventually(lambda: not databases_with(own_server, "a"))


def test_changed_settings_are_followed_once_the_pool_applies_them(
    theirs: Any, own_server: Server, server: Server, name: str
) -> None:
    pool, held = theirs.connection_pool, UNTYPED(theirs, f"{name}-held", TIMEOUT)
    held.acquire()
    pool.connection_kwargs.update(port=server.port, db=2)
    # The pool's connection still leads to the first server.
    with UNTYPED(theirs, name, TIMEOUT):
        assert databases_with(own_server, name) == [0]
    pool.disconnect()
    pool.reset()
    with UNTYPED(theirs, name, TIMEOUT):
        assert (databases_with(own_server, name), databases_with(server, name)) == ([], [2])
    assert held.owned()
    assert held.extend(1)
    held.release()
    assert not databases_with(own_server, held.name)


def test_connect_keeps_its_keys_and_warns(
    theirs: Any, own_server: Server, caplog: pytest.LogCaptureFixture
) -> None:
    async def in_asyncio() -> None:
        async with redis.asyncio.Redis(host=HOST, port=own_server.port, db=1) as other:
            await other.select(3)
            async with fencelock.aio.connect(other):
                pass

    def count_warnings() -> int:
        return caplog.text.count("does not see the keys")

    caplog.set_level(logging.WARNING)
    fencelock.connect(theirs).close()
    assert count_warnings() == 0
    theirs.select(3)
    with fencelock.connect(theirs) as client, client.lock("a"):
        assert databases_with(own_server, "a") == [0]
    asyncio.run(in_asyncio())
    assert count_warnings() == 2
    assert not theirs.keys()


def test_a_waiter_polls_at_its_sleep_and_still_gets_a_release_at_once(theirs: Any) -> None:
    def deadline_ms() -> int:
        entries = theirs.hgetall("{a}:fl:w").items()
        return max(int(entry.split()[0]) for field, entry in entries if field.startswith(b"@"))

    def polls() -> int:
        return int(theirs.info("commandstats")["cmdstat_zrank"]["calls"])

    holder, waiter = (
        UNTYPED(theirs, "a", TIMEOUT, sleep=TIMEOUT, thread_local=False) for _ in "12"
    )
    with ThreadPoolExecutor() as pool:
        with holder:
            waiting = pool.submit(waiter.acquire)
            eventually(lambda: waiters(theirs, "a"))
            first = deadline_ms()
            eventually(lambda: deadline_ms() >= first + 3000, "a heartbeat")
            # Without the pace, 30 polls precede the first heartbeat.
            assert polls() < 10
        assert waiting.result()
    waiter.release()
