"""`fencelock.redis.Lock` and its variants. redis-py's own tests run in conformance/suites."""

import asyncio
import functools
import gc
import importlib
import itertools
import pickle
import re
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, cast
from unittest import mock

import pytest
import redis
import redis.asyncio
import valkey
import valkey.asyncio
from django.utils.functional import SimpleLazyObject
from redis.exceptions import LockError, LockNotOwnedError
from werkzeug.local import LocalProxy

import fencelock
from conftest import HANG_LIMIT, SHORT_TTL, Program, Run, Server, eventually, waiters
from fencelock._drop_in import base, holdings
from test_fenced import cluster as cluster
from test_fenced import done, needs_cluster, opened
from test_redis_clients import every_library

LockFactory = Callable[..., Any]
UNTYPED: LockFactory = fencelock.redis.Lock

REPLACE = "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('PEXPIRE', KEYS[1], ARGV[2])"
"""A script for `extend` that sets the expiry, as that of celery-redbeat does."""


@pytest.fixture
def make_lock(raw: redis.Redis, name: str) -> LockFactory:
    return functools.partial(raw.lock, name, lock_class=fencelock.redis.Lock)


def seconds_left(raw: Any, name: str) -> float:
    return float(raw.pttl(name)) / 1000


def test_a_waiter_queues_with_a_short_ttl_and_then_gets_its_full_timeout(
    raw: Any, name: str, make_lock: LockFactory
) -> None:
    """The server also grants the lock to a waiter whose process is stopped."""

    def queued_ttls() -> list[bytes]:
        eventually(lambda: raw.zcard(f"{{{name}}}:fl:q") == 1)
        entries = raw.hgetall(f"{{{name}}}:fl:w")
        return [entry.split()[1] for token, entry in entries.items() if token.startswith(b"fl1-")]

    async def in_asyncio() -> None:
        async with redis.asyncio.Redis(**address) as client:
            lock = client.lock(name, timeout=3600, lock_class=fencelock.redis.asyncio.Lock)
            assert await lock.acquire()
            waiter.local.token = lock.local.token

    given = raw.connection_pool.connection_kwargs
    address = {key: given[key] for key in ("host", "port", "db")}
    waiter = make_lock(timeout=3600, thread_local=False)
    for wait in (waiter.acquire, lambda: asyncio.run(in_asyncio())):
        thread = threading.Thread(target=wait)
        with make_lock():
            thread.start()
            ttls = queued_ttls()
        thread.join()
        assert ttls == [b"10000"]
        assert seconds_left(raw, name) > 3500
        waiter.release()
        assert not raw.exists(name)


def test_old_and_new_locks_exclude_each_other(raw: Any, name: str, make_lock: LockFactory) -> None:
    old, new = raw.lock(name, timeout=60), make_lock(timeout=60)
    assert issubclass(fencelock.redis.Lock, redis.lock.Lock)
    with old:
        assert not new.acquire(blocking=False)
        assert not new.acquire(blocking_timeout=0.01)
        assert not new.acquire(blocking_timeout=-1)
        with pytest.raises(LockError), make_lock(blocking=False):
            pass
    with new:
        first = new.fence
        assert not old.acquire(blocking=False)
        assert (new.owned(), new.locked(), raw.get(name)) == (True, True, new.local.token)
    with new:
        assert new.fence > first
    with pytest.raises(LockError, match="fence"):
        _ = new.fence


def test_a_waiter_joins_the_queue(raw: Any, name: str, make_lock: LockFactory) -> None:
    waiter = make_lock(sleep=3600, blocking_timeout=HANG_LIMIT, thread_local=False)
    thread = threading.Thread(target=waiter.acquire)
    with make_lock():
        thread.start()
        eventually(lambda: waiters(raw, name) == 1)
    thread.join()
    waiter.release()


def test_a_short_wait_lets_a_slow_server_answer(own_server: Server) -> None:
    async def main() -> None:
        theirs = redis.asyncio.Redis.from_url(own_server.url)
        async with fencelock.redis.asyncio.Lock(theirs, "a", blocking_timeout=0.001):
            pass

    with redis.Redis.from_url(own_server.url) as raw:
        raw.client_pause(300)
        with fencelock.redis.Lock(raw, "a", blocking_timeout=0.001):
            pass
        raw.client_pause(300)
        asyncio.run(main())


def test_a_lock_without_a_timeout_has_no_expiry(
    raw: Any, name: str, make_lock: LockFactory
) -> None:
    with make_lock():
        assert not make_lock().acquire(blocking_timeout=0.01)
        assert raw.pttl(name) == -1


def test_renew_renews_a_lock_without_a_timeout(
    raw: Any, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(base, "RENEWED_TTL", SHORT_TTL)
    make_lock = functools.partial(fencelock.redis.Lock, raw, name, renew=True)
    with make_lock(timeout=0) as lock:
        assert lock.reacquire()
        with pytest.raises(LockNotOwnedError):
            lock.extend(600)
    assert make_lock().acquire()
    gc.collect()
    assert raw.pexpire(name, 600_000)
    eventually(lambda: seconds_left(raw, name) <= SHORT_TTL, "a renewal")
    other = make_lock()
    other.local.token = raw.get(name).decode()
    other.release()
    assert not raw.exists(name)
    assert other.local.token is None


def test_a_timeout_below_50_ms_is_rounded_up(make_lock: LockFactory, name: str) -> None:
    short = make_lock(timeout=0.001)
    assert short.acquire()
    eventually(lambda: not short.locked(), "the expiry")
    with pytest.raises(LockNotOwnedError) as caught:
        short.release()
    assert caught.value.lock_name == name


THROTTLES = """
import gc, logging, sys, time, os, redis, fencelock
logging.basicConfig(level=logging.WARNING)
r = redis.Redis.from_url(os.environ["FENCELOCK_URL"])
def taken(suffix, timeout):
    lock = r.lock(sys.argv[1] + suffix, timeout=timeout, lock_class=fencelock.redis.Lock)
    assert lock.acquire()
    return lock
taken("dropped", 600)
r.lock(sys.argv[1] + "left", timeout=600, lock_class=fencelock.redis.Lock).__enter__()
gc.collect()
kept, endless, expired = taken("kept", 600), taken("endless", None), taken("expired", SHORT_TTL)
assert fencelock.redis.Lock(r, sys.argv[1] + "renewed", renew=True).acquire()
entered = r.lock(sys.argv[1] + "entered", timeout=600, lock_class=fencelock.redis.Lock).__enter__()
while expired.locked():
    time.sleep(0.01)
r.close()
"""


def test_a_timeout_outlasts_object_and_process(
    program: Callable[[str], Program], raw: Any, name: str
) -> None:
    assert program(THROTTLES).end() == (0, "")
    for suffix in ("dropped", "left", "kept", "entered"):
        assert seconds_left(raw, name + suffix) > 500
    assert raw.pttl(f"{name}endless") == -1
    assert not raw.exists(f"{name}renewed")


def test_a_token_works_in_another_process(raw: Any, name: str, make_lock: LockFactory) -> None:
    first, second = make_lock(timeout=60), make_lock(timeout=600)
    first.acquire()
    second.local.token = first.local.token.decode()
    # Only the token is left, as in another process.
    del first
    gc.collect()
    assert second.reacquire()
    assert second.extend(600)
    assert not make_lock().acquire(blocking=False)
    assert 1100 < seconds_left(raw, name) <= 1200
    token = second.local.token
    second.release()
    second.local.token = token
    with make_lock(timeout=60) as third:
        for call in (second.reacquire, second.release):
            with pytest.raises(LockNotOwnedError):
                call()
        assert third.owned()


def test_a_lease_of_an_earlier_release_keeps_its_extension(
    client: fencelock.Client, raw: Any, name: str, make_lock: LockFactory
) -> None:
    lease, lock = client.lock(name, ttl=60, renew=False).acquire(), make_lock(timeout=600)
    lease._native.abandon()
    for extend in (lock.reacquire, lambda: lock.extend(600)):
        lock.local.token = raw.get(name)
        assert extend()
        assert client.lock(name).try_acquire() is None
        assert seconds_left(raw, name) > 500
        lock.release()
        client.lock(name, ttl=60, renew=False).acquire()._native.abandon()


def test_a_chosen_token_is_stored_and_excludes_itself(
    raw: Any, name: str, make_lock: LockFactory
) -> None:
    first, second = make_lock(timeout=60), make_lock(timeout=60)
    assert first.acquire(token="größe")
    fence = first.fence
    assert raw.get(name) == first.local.token == "größe".encode()
    assert not second.acquire(token="größe", blocking_timeout=0.01)
    make_lock().do_release("größe")
    assert second.acquire(token="größe")
    assert first.fence == fence < second.fence, "[broken promise] two holders share a fence"


def test_parallel_extensions_add_up(raw: Any, name: str, client: fencelock.Client) -> None:
    for own in (None, client):
        with UNTYPED(raw, name, timeout=100, thread_local=False, client=own) as lock:
            with ThreadPoolExecutor(8) as pool:
                assert all(pool.map(lock.extend, [100] * 40))
            assert 4000 < seconds_left(raw, name) <= 4100


def test_an_extension_is_one_request_of_the_engine(own_server: Server) -> None:
    raw: Any = redis.Redis.from_url(own_server.url)

    def scripts() -> int:
        counts = raw.info("commandstats")
        return sum(counts.get(f"cmdstat_{one}", {}).get("calls", 0) for one in ("eval", "evalsha"))

    with raw, fencelock.connect(own_server.url) as client:
        for own in (None, client):
            with UNTYPED(raw, "a", timeout=100, client=own) as lock:
                # The first call loads the script into the server.
                lock.extend(1)
                before = scripts()
                assert lock.extend(100)
                assert lock.extend(300, replace_ttl=True)
                assert lock.reacquire()
                assert scripts() - before == 3
                assert not any(raw.script_exists(lock.lua_extend.sha, lock.lua_reacquire.sha))


def test_an_extension_neither_ends_a_lock_nor_gives_it_an_expiry(
    raw: Any, name: str, client: fencelock.Client
) -> None:
    for own in (None, client):
        with UNTYPED(raw, name, timeout=100, client=own) as lock:
            for time, replaces in ((-1000, False), (-1000, True), (0, True), (0.0001, True)):
                assert lock.extend(time, replace_ttl=replaces)
                assert 100 - HANG_LIMIT < seconds_left(raw, name) <= 100, (
                    "[broken promise] the lock has ended"
                )
            raw.persist(name)
            for replaces in (False, True):
                with pytest.raises(LockNotOwnedError, match="no timeout"):
                    lock.extend(1, replace_ttl=replaces)
                assert raw.pttl(name) == -1


def test_own_scripts_run(raw: Any, name: str, client: fencelock.Client) -> None:
    count = "redis.call('INCR', KEYS[1] .. ':count'); return redis.call('DEL', KEYS[1])"
    kind = type("Own", (fencelock.redis.Lock,), {"LUA_RELEASE_SCRIPT": count})
    # The base class has registered its scripts before.
    fencelock.redis.Lock(raw, name)
    for own in (None, client):
        lock = kind(raw, name, timeout=60, client=own)
        lock.lua_extend = raw.register_script(REPLACE)
        with lock:
            assert lock.extend(600)
            assert lock.extend(600)
            assert client.lock(name).try_acquire() is None
            assert 500 < seconds_left(raw, name) <= 600
    assert raw.get(f"{name}:count") == b"2"


def test_a_client_that_changes_keys_is_refused(url: str, raw: Any, name: str) -> None:
    class Tenant(redis.Redis):
        def set(self, name: Any, *args: Any, **options: Any) -> Any:
            return super().set(f"tenant:{name}", *args, **options)

    subclassed, patched = Tenant.from_url(url), redis.Redis.from_url(url)
    vars(patched)["execute_command"] = lambda command, key, *args, **options: raw.execute_command(
        command, f"tenant:{key}", *args, **options
    )
    with subclassed, patched:
        for theirs, message in ((subclassed, "Tenant.set"), (patched, "execute_command")):
            with pytest.raises(fencelock.InvalidArgumentError, match=message):
                fencelock.redis.Lock(theirs, name).acquire()
        with fencelock.connect(subclassed, prefix="tenant:") as client:
            with fencelock.redis.Lock(subclassed, name, timeout=60, client=client):
                assert not subclassed.lock(name).acquire(blocking=False)


@pytest.mark.parametrize("method", ["set", "execute_command"])
@pytest.mark.parametrize("place", ["object", "subclass"])
@pytest.mark.parametrize("module", ["", ".asyncio"])
def test_a_wrapper_is_accepted_while_it_keeps_the_keys(
    url: str, raw: Any, name: str, method: str, place: str, module: str
) -> None:
    kind = importlib.import_module(f"redis{module}").Redis
    original, prefix = getattr(kind, method), ""

    def wrapper(self: object, *args: Any, **options: Any) -> Any:
        words = [prefix + word if str(word).startswith(name) else word for word in args]
        return original(self, *words, **options)

    async def result(value: Any) -> Any:
        return await value if module else value

    async def main() -> None:
        nonlocal prefix
        members = {method: wrapper} if place == "subclass" else {}
        theirs = cast("Any", type("Traced", (kind,), members)).from_url(url)
        if place == "object":
            setattr(theirs, method, functools.partial(wrapper, theirs))
        lock = importlib.import_module(f"fencelock.redis{module}").Lock(theirs, name, timeout=600)
        assert await result(lock.acquire())
        assert raw.keys(f"{name}*") == [name.encode()]
        await result(lock.release())
        prefix = "tenant:"
        with pytest.raises(fencelock.InvalidArgumentError, match=f"{method}, which changes"):
            await result(lock.acquire())
        await result(theirs.aclose() if module else theirs.close())

    asyncio.run(main())


class Forwarding:
    """Forwards every attribute to a client, as `FlaskRedis` does."""

    def __init__(self, client: object) -> None:
        self._client = client

    def __getattr__(self, name: str) -> Any:
        return getattr(self._client, name)


class Intercepting(Forwarding):
    """Wraps each method of a client, and puts `prefix` before the key of `set`."""

    prefix = ""

    def __getattr__(self, name: str) -> Any:
        member = getattr(self._client, name)
        if name == "set":
            return lambda key, *args, **options: member(self.prefix + key, *args, **options)
        return functools.partial(member) if callable(member) else member


WRAPPERS: dict[str, Callable[[Any], Any]] = {
    "forwarding": Forwarding,
    "intercepting": Intercepting,
    "local proxy": lambda client: LocalProxy(lambda: client),
    "lazy object": lambda client: SimpleLazyObject(lambda: client),
    "nested": lambda client: LocalProxy(lambda: Forwarding(client)),
    "spy": lambda client: mock.Mock(wraps=client),
}


def drop_in_of(library: str) -> Any:
    return importlib.import_module(f"fencelock.{library}").Lock


@every_library
@pytest.mark.parametrize("shape", ["single", pytest.param("cluster", marks=needs_cluster)])
def test_a_wrapper_that_only_forwards_is_accepted(
    request: pytest.FixtureRequest, library: str, shape: str, name: str
) -> None:
    port = request.getfixturevalue("cluster" if shape == "cluster" else "server").port

    async def main() -> None:
        async with opened(library, port, cluster=shape == "cluster") as (theirs, _):
            wrappers = {kind: wrap(theirs) for kind, wrap in WRAPPERS.items()}
            wrappers["spy with a spec"] = mock.MagicMock(spec=type(theirs), wraps=theirs)
            for kind, wrapper in wrappers.items():
                lock = drop_in_of(library)(wrapper, name, timeout=600)
                assert bool(lock._wrapped_method()) == kind.startswith(("intercepting", "spy"))
                assert await done(lock.acquire())
                assert await done(theirs.get(name)) == lock.local.token
                assert await done(lock.extend(1))
                await done(lock.release())
                assert not await done(theirs.exists(name))

    asyncio.run(main())


@pytest.mark.parametrize("order", list(itertools.permutations(range(3))), ids=str)
def test_an_unused_password_is_accepted(own_server: Server, order: tuple[int, ...]) -> None:
    url = own_server.url.replace("://", "://:unused@")
    with redis.Redis.from_url(url, protocol=3) as raw:

        def by_client() -> None:
            with fencelock.DistributedLock("a", client=raw), fencelock.connect(raw):
                assert raw.exists("a")

        def by_drop_in() -> None:
            with UNTYPED(raw, "a", timeout=600):
                assert raw.exists("a")

        def by_url() -> None:
            with pytest.raises(fencelock.DeniedError, match="the server has none"):
                fencelock.DistributedLock("a", url).acquire()

        for index in order:
            (by_client, by_drop_in, by_url)[index]()


def test_a_wrapper_that_changes_keys_is_refused(url: str, raw: Any, name: str) -> None:
    def set_for_tenant(_self: object, key: str, *args: Any, **options: Any) -> Any:
        return raw.set(f"tenant:{key}", *args, **options)

    with cast("Any", type("Own", (redis.Redis,), {"set": set_for_tenant})).from_url(url) as own:
        intercepting = type("Own", (Intercepting,), {"prefix": "tenant:"})(raw)
        overriding = type("Own", (Forwarding,), {"set": set_for_tenant})(raw)
        for renaming, wrap in itertools.product((own, intercepting, overriding), WRAPPERS.values()):
            with pytest.raises(fencelock.InvalidArgumentError, match="changes the key"):
                UNTYPED(wrap(renaming), name).acquire()


def test_a_lock_follows_a_proxy_to_another_server(raw: Any, own_server: Server, name: str) -> None:
    with redis.Redis.from_url(own_server.url) as other:
        targets = [raw]
        lock = UNTYPED(LocalProxy(lambda: targets[-1]), name, timeout=600)
        targets.append(other)
        with lock:
            assert (raw.exists(name), other.exists(name)) == (0, 1)


@every_library
@pytest.mark.parametrize(("timeout", "renew"), [(600, False), (0, False), (0, True)])
def test_errors_begin_with_the_librarys_text(
    library: str, server: Server, raw: Any, name: str, timeout: int, renew: bool
) -> None:
    async def texts_of(lock: Any) -> list[str]:
        assert await done(lock.acquire())
        raw.delete(name)
        texts = []
        for call in (lambda: lock.extend(1), lock.reacquire, lock.release, lock.release):
            with pytest.raises((LockError, valkey.exceptions.LockError)) as caught:
                await done(call())
            texts.append(f"{caught.type.__name__}: {caught.value}")
        return texts

    async def main() -> None:
        async with opened(library, server.port) as (theirs, _):
            old = await texts_of(theirs.lock(name, timeout=timeout))
            new = await texts_of(drop_in_of(library)(theirs, name, timeout=timeout, renew=renew))
        assert [ours[: len(text)] for text, ours in zip(old, new, strict=True)] == old

    asyncio.run(main())


@every_library
@pytest.mark.parametrize("setting", ["maxmemory", "min-replicas-to-write"])
def test_a_refusal_has_the_librarys_class_and_is_a_connection_error(
    library: str, own_server: Server, setting: str
) -> None:
    exceptions = importlib.import_module(f"{library.partition('.')[0]}.exceptions")

    async def main() -> None:
        async with opened(library, own_server.port) as (theirs, _):
            await done(theirs.config_set(setting, 1))
            with pytest.raises(exceptions.ResponseError) as old:
                await done(theirs.lock("a").acquire())
            with pytest.raises(old.type) as new:
                await done(drop_in_of(library)(theirs, "a").acquire(blocking=False))
        assert setting != "maxmemory" or str(new.value).startswith(str(old.value))
        copy = pickle.loads(pickle.dumps(new.value))
        assert (type(copy), str(copy)) == (new.type, str(new.value))
        assert isinstance(copy, exceptions.ConnectionError)

    asyncio.run(main())


def test_a_clients_own_evalsha_sees_the_release(url: str, raw: Any, name: str) -> None:
    with mock.patch.object(
        theirs := redis.Redis.from_url(url), "evalsha", wraps=raw.evalsha
    ) as spy:
        with theirs, fencelock.redis.Lock(theirs, name):
            spy.assert_not_called()
    spy.assert_called()
    assert not raw.exists(name)


def test_tokens_pass_between_old_and_new_locks(raw: Any, name: str, make_lock: LockFactory) -> None:
    old, new = raw.lock(name, timeout=60), make_lock(timeout=60)
    old.acquire()
    new.local.token = old.local.token
    assert new.extend(600)
    assert seconds_left(raw, name) > 600
    new.release()
    assert new.acquire(blocking=False)
    old.do_release(new.local.token)
    with pytest.raises(LockNotOwnedError):
        new.release()


def test_an_extension_may_shorten(raw: Any, name: str, make_lock: LockFactory) -> None:
    with make_lock(timeout=90_000) as lock:
        fence = lock.fence
        assert seconds_left(raw, name) > 89_000
        assert lock.extend(60, replace_ttl=True)
        assert 0 < seconds_left(raw, name) <= 60
        assert lock.fence == fence
    assert not raw.exists(name)


@pytest.mark.parametrize(
    ("message", "call"),
    [
        ("fl1-", lambda make_lock: make_lock().acquire(token="fl1-mine")),
        (
            "random token",
            lambda make_lock: UNTYPED(make_lock().redis, "a", renew=True).acquire(token="a"),
        ),
        ("not renewed", lambda make_lock: UNTYPED(make_lock().redis, "a", 5, renew=True).acquire()),
        ("positive", lambda make_lock: make_lock(timeout=-1).acquire()),
        ("number of seconds", lambda make_lock: make_lock(timeout="5").acquire()),
        ("fencelock.Client", lambda _: UNTYPED(redis.Redis(port=1), "a", client=1)),
        ("use fencelock.valkey", lambda _: fencelock.redis.Lock(valkey.Valkey(port=1), "a")),
        (
            "client=client",
            lambda _: fencelock.redis.Lock(
                redis.Redis(port=1, ssl=True, ssl_cert_reqs="none"), "a"
            ),
        ),
    ],
)
def test_an_invalid_argument_is_no_lock_error(
    message: str, call: Callable[[LockFactory], object], make_lock: LockFactory
) -> None:
    with pytest.raises(fencelock.InvalidArgumentError, match=message) as caught:
        call(make_lock)
    assert not isinstance(caught.value, LockError)


@pytest.mark.parametrize("spec", [None, redis.Redis])
def test_a_mock_is_named_as_such(spec: type | None) -> None:
    kind: Any = type("Fresh", (fencelock.redis.Lock,), {"lua_release": None})
    with pytest.raises(fencelock.InvalidArgumentError, match="is a mock"):
        kind(mock.MagicMock(spec=spec), "a")
    with fencelock.connect("memory:") as client:
        with kind(mock.MagicMock(spec=spec), "a", client=client) as lock:
            assert lock.owned()
    assert kind.lua_release is None
    with pytest.raises(fencelock.InvalidArgumentError, match="is a mock"):
        fencelock.connect(mock.MagicMock(spec=redis.Redis))


def test_no_override_is_ignored(raw: Any, name: str) -> None:
    lock = fencelock.redis.Lock(raw, name)
    for target in (lock, fencelock.redis.Lock, redis.lock.Lock):
        with mock.patch.object(target, "do_acquire", return_value=False):
            with pytest.raises(fencelock.InvalidArgumentError, match="patch acquire instead"):
                lock.acquire()
    old = type("Old", (redis.lock.Lock,), {"do_release": lambda *_: None})
    for bases, members, message in (
        ((fencelock.redis.Lock,), {"do_acquire": lambda *_: True}, "do_acquire"),
        ((fencelock.redis.Lock, old), {}, "make Old the first base"),
    ):
        with pytest.raises(fencelock.InvalidArgumentError, match=message):
            type("Own", bases, members)(raw, name).acquire()
    assert type("Own", (old, fencelock.redis.Lock), {})(raw, name, timeout=600).acquire()
    awaiting = fencelock.redis.asyncio.Lock(redis.asyncio.Redis(port=1), name)
    with mock.patch.object(awaiting, "do_acquire"):
        with pytest.raises(fencelock.InvalidArgumentError, match="do_acquire"):
            asyncio.run(awaiting.acquire())


def test_names_are_encoded_as_by_redis_py(raw: Any, url: str) -> None:
    for name in (b"bytes", "größe", "größe".encode(), memoryview(b"view"), 17):
        with raw.lock(name, lock_class=fencelock.redis.Lock):
            assert raw.exists(name)
    for lock in (
        fencelock.redis.Lock(raw, b"\xff"),
        fencelock.redis.Lock(redis.Redis.from_url(url, encoding="latin-1"), "größe"),
    ):
        with pytest.raises(fencelock.InvalidArgumentError, match="UTF-8"):
            lock.acquire()


def test_server_errors_become_redis_py_errors(own_server: Server) -> None:
    raw: Any = redis.Redis.from_url(own_server.url)
    raw.execute_command("ACL", "SETUSER", "few", "on", ">a", "~other*", "&*", "+@all")
    raw.hset("hash", "a", 1)
    failures: list[tuple[dict[str, Any], str, type[Exception]]] = [
        ({"username": "few", "password": "b"}, "a", redis.AuthenticationError),
        ({"username": "few", "password": "a"}, "a", redis.exceptions.NoPermissionError),
        ({}, "hash", redis.ResponseError),
    ]
    for login, name, error in failures:
        with pytest.raises(error):
            fencelock.redis.Lock(redis.Redis.from_url(own_server.url, **login), name).acquire()
    lock = fencelock.redis.Lock(raw, "a", timeout=60, blocking=False)
    lock.acquire()
    raw.close()
    own_server.kill()
    for call in (lock.acquire, lock.release):
        with pytest.raises(redis.ConnectionError) as caught:
            call()
        assert isinstance(caught.value.__cause__, fencelock.UnavailableError)


def test_the_documented_rights_suffice(own_server: Server) -> None:
    page = Path(__file__).parents[2] / "docs/migrate/python.md"
    [addition] = re.findall(r"^    (ACL SETUSER app ~\{app.*)", page.read_text("utf-8"), re.M)
    admin: Any = redis.Redis.from_url(own_server.url)
    admin.execute_command(*"ACL SETUSER app on >a resetchannels ~app:* +@all".split())
    theirs = redis.Redis.from_url(own_server.url, username="app", password="a")
    holder, waiter = (UNTYPED(theirs, "app:a", 60, thread_local=False) for _ in "12")
    with admin, theirs, ThreadPoolExecutor() as pool:
        with pytest.raises(redis.exceptions.NoPermissionError):
            holder.acquire()
        admin.execute_command(*addition.split())
        with holder:
            waiting = pool.submit(waiter.acquire, blocking_timeout=HANG_LIMIT)
            eventually(lambda: waiters(admin, "app:a") or waiting.done())
        assert waiting.result()
        waiter.release()


def test_locks_share_a_client_and_leave_nothing(
    url: str, raw: Any, name: str, make_lock: LockFactory
) -> None:
    assert fencelock.redis.Lock(redis.Redis.from_url(url), "a")._client is make_lock()._client
    known = len(holdings._by_token), len(holdings._renewed)
    for timeout in (None, 60):
        with UNTYPED(raw, name, timeout, renew=not timeout):
            pass
    make_lock(timeout=60).acquire()
    # Without the GIL, only the garbage collector frees the values of a `threading.local`.
    gc.collect()
    assert (len(holdings._by_token), len(holdings._renewed)) <= known


def test_a_client_of_fencelock_needs_no_redis(tmp_path: Any, name: str) -> None:
    for url in ("memory:", f"file:{tmp_path}/locks.db"):
        with fencelock.connect(url) as client:
            kind = functools.partial(fencelock.redis.Lock, client=client)
            first, second = (redis.Redis(port=1).lock(name, 60, lock_class=kind) for _ in "12")
            first.acquire()
            assert (first.owned(), second.owned(), second.locked()) == (True, False, True)
            assert first.extend(600)
            second.local.token = first.local.token
            del first
            assert second.owned()
            second.release()
            assert not second.locked()


def test_other_stores_renew_an_endless_lock_and_refuse_the_rest(raw: Any, name: str) -> None:
    with fencelock.connect("memory:") as client:
        make_lock = functools.partial(fencelock.redis.Lock, raw, name, client=client)
        with make_lock() as lock:
            assert lock.owned()
            assert lock.local.holding.is_renewed
        with pytest.raises(fencelock.UnsupportedError, match="24 h"):
            make_lock(timeout=90_000).acquire()
        with pytest.raises(fencelock.UnsupportedError, match="token"):
            make_lock(timeout=60).acquire(token="mine")
        with (
            make_lock(timeout=60) as lock,
            pytest.raises(fencelock.UnsupportedError, match="shorter"),
        ):
            lock.extend(1, replace_ttl=True)
        lock.lua_extend = raw.register_script(REPLACE)
        with pytest.raises(fencelock.InvalidArgumentError, match="lua_extend"):
            lock.acquire()


FORK = """
import os, sys, redis, fencelock
r = redis.Redis.from_url(os.environ["FENCELOCK_URL"])
for timeout in (60, None):
    lock = fencelock.redis.Lock(r, sys.argv[1], timeout=timeout, renew=not timeout)
    lock.__enter__()
    for releases in (True,) if timeout else (False, True):
        r.connection_pool.disconnect()
        if os.fork() == 0:
            if releases:
                lock.release()
                os._exit(0)
            sys.exit()
        assert os.wait()[1] == 0
        assert lock.locked() != releases
r.close()
"""


@pytest.mark.server
@pytest.mark.unix("fork")
def test_a_forked_child_releases_only_explicitly(program: Callable[[str], Program]) -> None:
    assert program(FORK).end() == (0, "")


GREENLETS = """
from gevent import monkey
monkey.patch_all()
import os, sys, gevent, redis, fencelock
r = redis.Redis.from_url(os.environ["FENCELOCK_URL"])
fences = []
def work(timeout):
    with r.lock(sys.argv[1], timeout=timeout, lock_class=fencelock.redis.Lock) as lock:
        gevent.sleep(0.01)
        assert timeout is None or lock.extend(1)
        fences.append(lock.fence)
gevent.joinall([gevent.spawn(work, time) for time in (60, None, 60)], raise_error=True)
assert len(fences) == 3 and fences == sorted(fences)
with r.lock(sys.argv[1], timeout=60, lock_class=fencelock.redis.Lock) as lock:
    other = gevent.spawn(int)
    lock.reacquire()
    assert other.ready(), "the call has blocked the hub"
r.close()
"""


@pytest.mark.server
@pytest.mark.unix("gevent")
def test_greenlets_of_gevent_take_turns(program: Callable[[str], Program]) -> None:
    assert program(GREENLETS).end() == (0, "")


def test_valkey_py_gets_its_own_errors(url: str, raw: Any, name: str) -> None:
    with valkey.Valkey.from_url(url) as theirs:
        lock = theirs.lock(name, timeout=60, lock_class=fencelock.valkey.Lock)
        assert lock.acquire()
        assert lock.extend(1)
        raw.delete(name)
        with pytest.raises(valkey.exceptions.LockNotOwnedError):
            lock.release()


@pytest.mark.parametrize("library", ["redis", "valkey"])
def test_the_async_lock_acquires_extends_and_releases(
    library: str, url: str, raw: Any, name: str, run: Run
) -> None:
    module: Any = {"redis": redis, "valkey": valkey}[library]

    async def main() -> None:
        theirs = module.asyncio.from_url(url)
        kind = getattr(fencelock, library).asyncio.Lock
        first, second = (theirs.lock(name, timeout=60, lock_class=kind) for _ in "12")
        async with first:
            assert not await theirs.lock(name).acquire(blocking=False)
            assert not await second.acquire(blocking_timeout=0.01)
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(second.acquire(), 0.01)
            assert await first.extend(600)
            assert seconds_left(raw, name) > 600
            assert await first.reacquire()
            assert seconds_left(raw, name) <= 60
            assert await first.owned()
            waiting, fence = asyncio.create_task(second.acquire()), first.fence
        assert await waiting
        assert second.fence > fence
        raw.delete(name)
        with pytest.raises(module.exceptions.LockNotOwnedError):
            await second.release()
        await theirs.aclose()

    run(main())


@pytest.mark.server
@pytest.mark.parametrize("tokens", [(None, None), ("first", "second")], ids=["random", "chosen"])
def test_calls_of_concurrent_tasks_keep_their_order(url: str, name: str, tokens: Any) -> None:
    async def main() -> None:
        async with redis.asyncio.Redis.from_url(url) as theirs:
            first, second = (fencelock.redis.asyncio.Lock(theirs, name, timeout=600) for _ in "12")
            for _ in range(20):
                assert await first.acquire(token=tokens[0])
                calls = first.extend(1), first.release(), second.acquire(False, token=tokens[1])
                assert list(await asyncio.gather(*calls)) == [True, None, True]
                await second.release()

    asyncio.run(main())


DAEMON_WAITERS = """
import asyncio, os, sys, threading, time
import redis, redis.asyncio
import fencelock, fencelock.redis.asyncio

url, name = os.environ["FENCELOCK_URL"], sys.argv[1]
r = redis.Redis.from_url(url)
r.set(name, "taken", ex=600)

async def in_asyncio():
    await fencelock.redis.asyncio.Lock(redis.asyncio.Redis.from_url(url), name).acquire()

for wait in (fencelock.redis.Lock(r, name).acquire, lambda: asyncio.run(in_asyncio())):
    threading.Thread(target=wait, daemon=True).start()
while r.zcard("{%s}:fl:q" % name) < 2:
    time.sleep(0.01)
r.close()
# The threads get time to print whatever they would.
fencelock._process._events.at_stop(lambda: time.sleep(0.3))
"""


def test_daemon_threads_that_wait_at_the_exit_are_silent(
    program: Callable[[str], Program], raw: Any, name: str
) -> None:
    assert program(DAEMON_WAITERS).end() == (0, "")
    assert waiters(raw, name) == 0


def test_a_password_that_is_changed_in_the_pool_is_used(own_server: Server) -> None:
    with redis.Redis.from_url(own_server.url) as admin:
        run: Any = admin.execute_command
        run("ACL", "SETUSER", "app", "on", ">old", "~*", "&*", "+@all")
        with redis.Redis.from_url(own_server.url, username="app", password="old") as raw:
            held = fencelock.redis.Lock(raw, "a")
            assert held.acquire()
            run("ACL", "SETUSER", "app", "resetpass", ">new")
            run("CLIENT", "KILL", "USER", "app")
            raw.connection_pool.connection_kwargs["password"] = "new"
            held.release()
            assert fencelock.redis.Lock(raw, "a").acquire(blocking=False)
