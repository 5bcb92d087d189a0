"""A Redis client that has other keys than its settings say is refused."""

import asyncio
import copy
import functools
import gc
import threading
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import pytest
import redis
import redis.asyncio

import fencelock
from conftest import Server, eventually, waiters
from fencelock._api import _servers
from fencelock._redis import _probes
from test_fenced import done, opened
from test_redis_clients import HOST, every_library
from test_redis_lock import UNTYPED, drop_in_of

TIMEOUT = 600


@pytest.fixture
def theirs(own_server: Server) -> Iterator[Any]:
    with redis.Redis(HOST, own_server.port) as client:
        yield client


def databases_with(server: Server, key: str) -> list[int]:
    def has_key(database: int) -> bool:
        with redis.Redis(HOST, server.port, database) as client:
            return bool(client.exists(key))

    return list(filter(has_key, range(6)))


def refused() -> Any:
    return pytest.raises(fencelock.InvalidArgumentError, match=r"write Redis\(db=3\)")


def pool_of_one(server: Server, timeout: float | None = None) -> Any:
    kind: Any = redis.BlockingConnectionPool
    return kind(host=HOST, port=server.port, max_connections=1, timeout=timeout)


@every_library
@pytest.mark.parametrize("databases", [(3, 0, 5), (0, 3, 0)], ids=["at first", "later"])
@pytest.mark.parametrize("how", ["select", "command", "sibling", "override"])
def test_a_selected_database_is_refused(
    library: str, how: str, databases: tuple[int, ...], own_server: Server
) -> None:
    async def main() -> None:
        async with opened(library, own_server.port) as (theirs, _):
            sender = theirs
            if how == "sibling":
                sender = type(theirs)(connection_pool=theirs.connection_pool)
                earlier = drop_in_of(library)(sender, "b", TIMEOUT)
                assert await done(earlier.acquire())
                await done(earlier.release())
            elif how == "override":
                theirs.execute_command = functools.partial(theirs.execute_command)
            lock = drop_in_of(library)(theirs, "a", TIMEOUT)
            for database in databases:
                if how == "command":
                    await done(sender.execute_command("SELECT", database))
                else:
                    await done(sender.select(database))
                if database:
                    with refused():
                        await done(lock.acquire())
                else:
                    assert await done(lock.acquire())
                    await done(lock.release())
                assert not databases_with(own_server, "a")
                assert not await done(theirs.keys("*probe*"))

    asyncio.run(main())


@every_library
@pytest.mark.parametrize("change", ["select", "pool"])
def test_a_waiter_whose_client_has_moved_gets_no_lock(
    library: str, change: str, own_server: Server, theirs: Any
) -> None:
    async def main() -> None:
        async with (
            opened(library, own_server.port) as (client, _),
            opened(library, own_server.port, db=3) as (other, _),
        ):
            lock = drop_in_of(library)(client, "a", TIMEOUT)

            async def acquire() -> Any:
                return await done(await asyncio.to_thread(lock.acquire))

            waiting = asyncio.create_task(acquire())
            await asyncio.to_thread(eventually, lambda: waiters(theirs, "a"))
            if change == "pool":
                client.connection_pool, other.connection_pool = (
                    other.connection_pool,
                    client.connection_pool,
                )
            else:
                await done(client.select(3))
            theirs.delete("a")
            with pytest.raises(Exception, match=r"during the wait|write Redis\(db=3\)"):
                await waiting
            assert not databases_with(own_server, "a")

    theirs.set("a", "old")
    asyncio.run(main())


def test_the_callbacks_of_a_client_can_be_copied(theirs: Any) -> None:
    with UNTYPED(theirs, "a", TIMEOUT):
        assert copy.deepcopy(theirs.response_callbacks)["SELECT"](b"OK") is True


def test_simultaneous_first_locks_all_see_a_selected_database(own_server: Server) -> None:
    async def main() -> None:
        async with opened("redis.asyncio", own_server.port) as (theirs, _):
            await theirs.select(3)
            locks = [fencelock.redis.asyncio.Lock(theirs, name, TIMEOUT) for name in "abcdef"]
            ends = await asyncio.gather(*(lock.acquire() for lock in locks), return_exceptions=True)
            assert {type(end) for end in ends} == {fencelock.InvalidArgumentError}

    asyncio.run(main())


@pytest.mark.parametrize("differing", ["provider", "user"])
def test_a_redis_client_for_each_request_leaves_few_connections(
    differing: str, theirs: Any, own_server: Server
) -> None:
    class Tokens(redis.CredentialProvider):
        def get_credentials(self) -> tuple[str, str]:
            return "default", "token"

    # A closed pool is part of a cycle, and so stays until a full collection.
    closed = []
    for number in range(30):
        theirs.execute_command(f"ACL SETUSER user{number} on >secret &* ~* +@all")
        login: dict[str, Any] = {"username": f"user{number}", "password": "secret"}
        if differing == "provider":
            login = {"credential_provider": Tokens()}
        with redis.Redis(HOST, own_server.port, **login) as client, UNTYPED(client, "a", TIMEOUT):
            closed.append(client)
    eventually(lambda: len(theirs.client_list()) <= 15)


def test_a_client_that_moves_among_many_databases_stops_connecting(own_server: Server) -> None:
    def lock_in_each() -> list[weakref.ref[object]]:
        used = []
        for database in range(8):
            with redis.Redis(HOST, own_server.port, database) as client:
                with UNTYPED(client, "a", TIMEOUT) as lock:
                    used.append(weakref.ref(lock._client))
        return used

    lock_in_each()
    gc.collect()
    second, _ = lock_in_each(), gc.collect()
    assert [one() for one in second] == [one() for one in lock_in_each()]
    assert all(one() for one in second)


@every_library
@pytest.mark.parametrize("call", ["acquire", "try_acquire"])
def test_a_lazy_connect_refuses_a_selected_database_at_an_acquire(
    library: str, call: str, own_server: Server
) -> None:
    connect: Any = fencelock.aio.connect if "asyncio" in library else fencelock.connect

    async def main() -> None:
        async with opened(library, own_server.port) as (theirs, _):
            client = connect(theirs, lazy=True)
            await done(theirs.select(3))
            for lock in (client.lock("a"), client.lock_all(["a", "b"])):
                with refused():
                    await done(getattr(lock, call)())
            assert not databases_with(own_server, "a")
            await done(client.close())

    asyncio.run(main())


@every_library
def test_a_lazy_connect_refuses_concurrent_and_later_acquires(
    library: str, own_server: Server
) -> None:
    connect: Any = fencelock.aio.connect if "asyncio" in library else fencelock.connect

    async def main() -> None:
        async def acquire(name: str) -> object:
            lock = client.lock(name)
            return await (
                lock.acquire() if "asyncio" in library else asyncio.to_thread(lock.acquire)
            )

        async with opened(library, own_server.port) as (theirs, _):
            client = connect(theirs, lazy=True)
            await done(theirs.select(3))
            ends = await asyncio.gather(*map(acquire, "abcdef"), return_exceptions=True)
            assert {type(end) for end in ends} == {fencelock.InvalidArgumentError}
            # The pool's next connection is in the database of the settings.
            await done(theirs.connection_pool.disconnect())
            with refused():
                await acquire("a")
            await done(client.close())

    asyncio.run(main())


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


def test_a_token_in_a_selected_database_is_refused(theirs: Any) -> None:
    theirs.select(3)
    theirs.set("a", "token")
    with refused():
        UNTYPED(theirs, "a").do_release("token")


def test_an_ordinary_pool_pays_one_write(theirs: Any) -> None:
    send, sent = redis.Redis.execute_command, []

    def spy(self: Any, *args: Any, **options: Any) -> Any:
        sent.append(args[0])
        return send(self, *args, **options)  # type: ignore[no-untyped-call]

    with mock.patch.object(redis.Redis, "execute_command", spy):
        for name in "abcde":
            with UNTYPED(redis.Redis(connection_pool=theirs.connection_pool), name, TIMEOUT):
                pass
    assert sent == ["SET"]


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
    with UNTYPED(theirs, "a", TIMEOUT):
        pass
    with mock.patch.object(redis.Redis, method, patch):
        for _ in range(2):
            with pytest.raises(fencelock.InvalidArgumentError, match="does not write its keys"):
                UNTYPED(theirs, "a", TIMEOUT).acquire()
    assert not theirs.exists("a")


@pytest.mark.parametrize("reply", [None, True, mock.MagicMock()], ids=["none", "true", "mock"])
@pytest.mark.parametrize("method", ["execute_command", "set"])
def test_a_stubbed_client_works(reply: object, method: str, theirs: Any) -> None:
    for target in (redis.Redis, theirs):
        with mock.patch.object(target, method, return_value=reply), UNTYPED(theirs, "a", TIMEOUT):
            pass


@pytest.mark.parametrize("database", [0, 3])
def test_the_first_lock_waits_for_a_busy_client(database: int, own_server: Server) -> None:
    pool = pool_of_one(own_server)
    theirs = redis.Redis(connection_pool=pool)
    theirs.select(database)
    busy = pool.get_connection()
    with ThreadPoolExecutor() as threads:
        waiting = threads.submit(UNTYPED(theirs, "a", TIMEOUT).acquire, blocking=False)
        try:
            eventually(lambda: pool.pool.not_empty._waiters)
            assert not databases_with(own_server, "a")
        finally:
            pool.release(busy)
        if database:
            with refused():
                waiting.result()
        else:
            assert waiting.result()
    pool.disconnect()


def test_a_client_that_does_not_answer_gets_no_lock(own_server: Server) -> None:
    pool = pool_of_one(own_server, timeout=0.01)
    theirs, _busy = redis.Redis(connection_pool=pool), pool.get_connection()
    for _ in range(5):
        with pytest.raises(redis.ConnectionError, match="No connection available"):
            UNTYPED(theirs, "a", TIMEOUT).acquire()
    assert not databases_with(own_server, "a")
    with pytest.raises(fencelock.UnavailableError, match="which database"):
        fencelock.connect(theirs)
    pool.disconnect()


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
@pytest.mark.parametrize(
    "rules",
    [
        "~a ~{a* +@all -client|info",
        "~a ~{a}:fl:? +@all",
        "~a ~{a}:fl:? +@all -client|info",
    ],
    ids=["helper keys", "client info", "nothing"],
)
def test_a_narrow_acl_works_until_a_database_is_selected(
    library: str, rules: str, theirs: Any, own_server: Server
) -> None:
    theirs.execute_command(f"ACL SETUSER exact on >secret &* {rules}")
    login: dict[str, Any] = {"username": "exact", "password": "secret"}

    async def main() -> None:
        async with opened(library, own_server.port, **login) as (limited, _):
            lock = drop_in_of(library)(limited, "a", TIMEOUT)
            assert await done(lock.acquire())
            await done(lock.release())
            await done(limited.select(3))
            with refused():
                await done(lock.acquire())
        if "~{a*" in rules or "-client" not in rules:
            async with opened(library, own_server.port, **login) as (limited, _):
                await done(limited.select(3))
                with refused():
                    await done(drop_in_of(library)(limited, "a", TIMEOUT).acquire())

    asyncio.run(main())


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


def test_changed_settings_are_followed_once_the_pool_applies_them(
    theirs: Any, own_server: Server, server: Server, name: str
) -> None:
    pool, held = theirs.connection_pool, UNTYPED(theirs, f"{name}-held", TIMEOUT)
    held.acquire()
    pool.connection_kwargs.update(port=server.port, db=2)
    # The pool's connection still leads to the first server.
    with pytest.raises(fencelock.InvalidArgumentError, match=r"disconnect\(\) and reset"):
        UNTYPED(theirs, name, TIMEOUT).acquire()
    pool.disconnect()
    pool.reset()
    with UNTYPED(theirs, name, TIMEOUT):
        assert (databases_with(own_server, name), databases_with(server, name)) == ([], [2])
    assert held.owned()
    assert held.extend(1)
    held.release()
    assert not databases_with(own_server, held.name)


@every_library
@pytest.mark.parametrize("prefix", [None, "shop:"])
def test_connect_refuses_a_selected_database(
    library: str, prefix: str | None, own_server: Server
) -> None:
    connect: Any = fencelock.aio.connect if "asyncio" in library else fencelock.connect

    async def main() -> None:
        async with opened(library, own_server.port, db=1) as (theirs, _):
            await done((await done(connect(theirs, prefix=prefix))).close())
            await done(theirs.select(3))
            for given in (theirs, theirs.connection_pool):
                with refused():
                    await done(connect(given, prefix=prefix))
            assert not await done(theirs.keys())

    asyncio.run(main())


@pytest.mark.parametrize(
    "create",
    [
        functools.partial(fencelock.connect, lazy=True),
        functools.partial(fencelock.aio.connect, lazy=True),
        functools.partial(fencelock.DistributedLock, "a"),
    ],
    ids=["lazy", "lazy in asyncio", "DistributedLock"],
)
def test_only_an_open_client_is_asked_for_its_database(create: Any, theirs: Any) -> None:
    with mock.patch.object(redis.Redis, "execute_command") as send:
        create(theirs)
    send.assert_not_called()
    theirs.select(3)
    with refused():
        create(theirs)
    theirs.select(0)
    create(theirs)


def test_connect_checks_a_full_server(theirs: Any) -> None:
    theirs.config_set("maxmemory", 1)
    fencelock.connect(theirs).close()
    theirs.select(3)
    with refused():
        fencelock.connect(theirs)


def test_the_drop_in_asks_a_full_server_for_room(theirs: Any) -> None:
    def has_swept() -> bool:
        with pytest.raises(redis.OutOfMemoryError):
            UNTYPED(theirs, "a", TIMEOUT).acquire(blocking=False)
        return not theirs.exists("fl:c:held:fl:w")

    theirs.zadd("fl:c:held:fl:w", {"{ended}:fl:f": 1})
    theirs.config_set("maxmemory", 1)
    eventually(has_swept)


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


@every_library
def test_the_engine_connects_while_the_probe_is_written(
    library: str, own_server: Server, theirs: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = _probes.Call.send

    def count_connections() -> int:
        return int(theirs.info("stats")["total_connections_received"])

    def send_once_connected(call: _probes.Call) -> object:
        eventually(lambda: count_connections() > before, "the engine's connection")
        return send(call)

    async def main() -> None:
        async with opened(library, own_server.port) as (given, _):
            assert await done(drop_in_of(library)(given, "a", TIMEOUT).acquire())

    before = count_connections()
    monkeypatch.setattr(_probes.Call, "send", send_once_connected)
    asyncio.run(main())
