"""The option `credentials`, and the `credential_provider` of a Redis client."""

import asyncio
import contextlib
import gc
import pickle
import threading
import traceback
import weakref
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import anyio
import pytest
import redis
import redis.asyncio
import valkey.asyncio

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Program, Server, eventually
from test_fenced import needs_cluster, start_node
from test_redis_clients import CLIENTS, HOST, Sentinel, every_library


class Account:
    """The user `app` of a private server. Its password rotates, and the default user has none."""

    def __init__(self, server: Server) -> None:
        self.url, self.port = server.url, server.port
        self.admin: Any = redis.Redis(HOST, server.port, username="default", password="admin")
        self.password = "secret"
        with redis.Redis(HOST, server.port) as raw:
            raw.config_set("requirepass", "admin")
        self.rotate()

    def rotate(self) -> None:
        """Replaces the password, and closes the connections that have used the old one."""
        self.password += "é"
        rules = "on", "resetpass", f">{self.password}", "~*", "&*", "+@all"
        self.admin.execute_command("ACL", "SETUSER", "app", *rules)
        self.admin.execute_command("CLIENT", "KILL", "USER", "app")

    def get_credentials(self) -> tuple[str, str]:
        return "app", self.password


@pytest.fixture
def account(own_server: Server) -> Iterator[Account]:
    account = Account(own_server)
    with account.admin:
        yield account


def assert_survives(client: fencelock.Client, rotate: Callable[[], object]) -> None:
    with client, client.lock("a", ttl=600) as lease:
        rotate()
        with client.lock("b").acquire(HANG_LIMIT):
            assert lease.is_held()


@every_library
def test_a_provider_is_taken_over(library: str, account: Account) -> None:
    theirs = CLIENTS[library](host=HOST, port=account.port, credential_provider=account)
    assert_survives(fencelock.connect(theirs), account.rotate)


def test_a_plain_provider_is_read_again(account: Account) -> None:
    provider = redis.UsernamePasswordCredentialProvider("app", account.password)
    theirs = redis.Redis(HOST, account.port, credential_provider=provider)

    def rotate() -> None:
        account.rotate()
        provider.password = account.password

    assert_survives(fencelock.connect(theirs), rotate)
    lock = fencelock.redis.Lock(theirs, "c", timeout=600)
    assert lock.acquire()
    rotate()
    lock.release()


@pytest.mark.unix("a Sentinel, which is not started under wine")
def test_the_provider_of_a_sentinel_client_is_for_the_primary(
    account: Account, own_server: Server, request: pytest.FixtureRequest
) -> None:
    sentinel = Sentinel(own_server)
    request.addfinalizer(sentinel.stop)
    kind: Any = redis.Sentinel
    manager = kind([(HOST, sentinel.port)], sentinel_kwargs={"password": "s&=@"})
    theirs = manager.master_for("locks", credential_provider=account)
    assert_survives(fencelock.connect(theirs), account.rotate)


@needs_cluster
def test_the_provider_of_a_cluster_is_taken_over(request: pytest.FixtureRequest) -> None:
    node = start_node()
    request.addfinalizer(node.stop)
    account = Account(node)
    with account.admin as admin:
        admin.execute_command("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually(lambda: admin.cluster("info")["cluster_state"] == "ok", "the cluster")
        kinds: list[Any] = [redis.RedisCluster, redis.asyncio.RedisCluster]
        with kinds[0](host=HOST, port=node.port, credential_provider=account) as theirs:
            assert_survives(fencelock.connect(theirs), account.rotate)
        theirs = kinds[1](host=HOST, port=node.port, credential_provider=account)
        assert_survives(fencelock.connect(theirs), account.rotate)


@dataclass
class Fixed(redis.CredentialProvider):
    """A provider that can be pickled, but not hashed, and that equals others."""

    password: str

    def get_credentials(self) -> tuple[str, str]:
        return "app", self.password


def test_only_locks_with_one_provider_share_a_client(account: Account) -> None:
    def lock(provider: redis.CredentialProvider) -> fencelock.DistributedLock:
        return fencelock.DistributedLock(
            "a", redis.Redis(HOST, account.port, credential_provider=provider)
        )

    provider = Fixed(account.password)
    first, second, other = lock(provider), lock(provider), lock(Fixed(account.password))
    assert first._active_client is second._active_client is not other._active_client
    for each in (first, pickle.loads(pickle.dumps(first))):
        with each:
            assert account.admin.exists("a")
    client = weakref.ref(other._active_client)
    del other
    eventually(lambda: (gc.collect(), client() is None)[1], "the end of an unused client")


def test_a_drop_in_takes_the_provider_over(account: Account) -> None:
    provider: Any = account
    with redis.Redis(HOST, account.port, credential_provider=provider) as theirs:
        lock = fencelock.redis.Lock(theirs, "a", timeout=600)
        assert lock.acquire()
        account.rotate()
        assert fencelock.redis.Lock(theirs, "b", timeout=600).acquire()
        lock.release()


@pytest.mark.parametrize("backend", ["asyncio", "trio"])
@pytest.mark.parametrize("lazy", [False, True])
def test_an_async_function_runs_in_the_callers_loop(
    account: Account, backend: str, lazy: bool
) -> None:
    threads = set()

    async def credentials() -> tuple[str, str]:
        await anyio.lowlevel.checkpoint()
        threads.add(threading.current_thread())
        return account.get_credentials()

    early = fencelock.aio.connect(account.url, credentials=credentials, lazy=True)

    async def main() -> None:
        client = early if lazy else fencelock.aio.connect(account.url, credentials=credentials)
        async with client as locks, locks.lock("a", ttl=600):
            account.rotate()
            async with locks.lock("b").acquire(HANG_LIMIT):
                assert threads == {threading.current_thread()}

    anyio.run(main, backend=backend)


def test_an_async_provider_needs_no_loop_that_connect_blocks(account: Account) -> None:
    class Asynchronous(redis.CredentialProvider):
        async def get_credentials_async(self) -> tuple[str, str]:
            await asyncio.sleep(0)
            return account.get_credentials()

    async def main() -> None:
        theirs = redis.asyncio.Redis(
            host=HOST, port=account.port, credential_provider=Asynchronous()
        )
        async with fencelock.aio.connect(theirs) as client:
            assert (await client.inspect("a")).holder is None
        assert_survives(fencelock.connect(theirs), account.rotate)

    asyncio.run(main())


def test_the_option_overrides_a_provider_and_may_leave_the_user_out(account: Account) -> None:
    theirs = redis.Redis(HOST, account.port, credential_provider=Fixed("wrong"))
    fencelock.connect(theirs, credentials=account.get_credentials).close()
    results: list[Any] = [(None, account.password), ["", account.password.encode()]]
    for result in [*results, (account.password,)]:
        url = f"redis://app:wrong@{HOST}:{account.port}"
        fencelock.connect(url, credentials=lambda result=result: result).close()  # type: ignore[misc]


def fail() -> tuple[str, str]:
    raise ValueError("secret")


BROKEN: dict[str, Any] = {
    r"ValueError at test_credentials\.py:\d+": fail,
    r"a str, not \(user, password\)": lambda: "secret",
    "a NoneType": lambda: None,
    "a tuple": lambda: ("app", b"secret\xff"),
    "a list": lambda: ["app", "secret", "more"],
}


@pytest.mark.parametrize("message", BROKEN)
def test_a_failure_shows_no_password(server: Server, message: str) -> None:
    with pytest.raises(fencelock.UnavailableError, match=message) as caught:
        fencelock.connect(server.url, credentials=BROKEN[message])
    assert "secret" not in "".join(traceback.format_exception(caught.value))


def test_bad_arguments_say_what_to_write(server: Server) -> None:
    login: Any = ("app", "secret")
    with pytest.raises(fencelock.InvalidArgumentError, match="tuple; give a function"):
        fencelock.connect(server.url, credentials=login)
    with pytest.raises(fencelock.UnsupportedError, match="leave it out"):
        fencelock.connect("memory:", credentials=lambda: login)


def test_a_function_that_refers_to_its_client_is_collected(server: Server) -> None:
    class Service:
        def __init__(self) -> None:
            self.client = fencelock.connect(server.url, credentials=self.login, lazy=True)

        def login(self) -> tuple[str, str]:
            return "default", "any"

    service = weakref.ref(Service())
    gc.collect()
    assert service() is None


HANGS_AT_EXIT = """
import threading, time
import fencelock

called = threading.Event()

def credentials():
    called.set()
    while True:
        time.sleep(0.001)

client = fencelock.connect(credentials=credentials, lazy=True, connect_timeout=600)

def use():
    try:
        client.inspect("a")
    except fencelock.FencelockError:
        pass

threading.Thread(target=use, daemon=True).start()
called.wait()
"""


@pytest.mark.server
def test_a_function_that_hangs_does_not_disturb_the_exit(program: Callable[[str], Program]) -> None:
    assert program(HANGS_AT_EXIT).end() == (0, "")


FORKS = """
{setup}
import os, sys, time
import fencelock

callers = set()

def credentials():
    time.sleep(0.001)
    callers.add(os.getpid())
    return "default", "any"

client = fencelock.connect(credentials=credentials)
if os.fork() == 0:
    with client.lock(sys.argv[1]):
        print(os.getpid() in callers)
else:
    os.wait()
"""


@pytest.mark.server
@pytest.mark.unix("fork")
@pytest.mark.parametrize("setup", ["", "from gevent import monkey; monkey.patch_all()"])
def test_a_forked_child_calls_the_function(program: Callable[[str], Program], setup: str) -> None:
    assert program(FORKS.format(setup=setup)).end() == (0, "True\n")


class Streaming(redis.CredentialProvider):
    """Like the provider for Entra ID, it starts its stream in the manner of its first call."""

    def __init__(self, account: Account) -> None:
        self.account, self.calls = account, set[str]()
        self.stream: object = None

    def is_streaming(self) -> bool:
        return self.stream is not None

    def get_credentials(self) -> tuple[str, str]:
        self.calls.add("blocking")
        self.stream = self.stream or "thread"
        return self.account.get_credentials()

    async def get_credentials_async(self) -> tuple[str, str]:
        self.calls.add("awaited")
        self.stream = self.stream or asyncio.get_running_loop()
        return self.account.get_credentials()


@pytest.mark.parametrize("ours", ["sync", "aio"])
@pytest.mark.parametrize("kind", [redis.Redis, redis.asyncio.Redis, valkey.asyncio.Valkey])
def test_a_provider_is_called_as_by_its_own_client(account: Account, kind: Any, ours: str) -> None:
    provider = Streaming(account)

    async def main() -> None:
        theirs = kind(host=HOST, port=account.port, credential_provider=provider)
        if ours == "sync":
            fencelock.connect(theirs).close()
        else:
            await (await fencelock.aio.connect(theirs)).close()
        if kind is redis.Redis:
            with theirs:
                theirs.ping()
        else:
            async with theirs:
                await theirs.ping()
        if kind is redis.asyncio.Redis:
            assert (provider.calls, provider.stream) == ({"awaited"}, asyncio.get_running_loop())
        else:
            assert (provider.calls, provider.stream) == ({"blocking"}, "thread")

    asyncio.run(main())


def test_a_provider_that_needs_the_blocked_loop_is_called_without_it(account: Account) -> None:
    class Bound(Fixed):
        async def get_credentials_async(self) -> tuple[str, str]:
            return await token

    with contextlib.closing(asyncio.new_event_loop()) as loop:
        token: asyncio.Future[tuple[str, str]] = loop.create_future()
        provider = Bound(account.password)
        theirs = redis.asyncio.Redis(host=HOST, port=account.port, credential_provider=provider)
        fencelock.connect(theirs).close()
