"""`fenced` with each client of redis-py and valkey-py."""

import asyncio
import enum
import inspect
import itertools
import pickle
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from importlib import import_module
from typing import Any
from unittest import mock

import pytest
import redis
import redis.asyncio

import fencelock
import fencelock.aio
from conftest import HANG_LIMIT, Server, eventually, reserve_port
from test_redis_clients import CLIENTS, HOST, Prefixed, every_library

needs_cluster = pytest.mark.unix("a cluster, which is not started under wine")


async def done(result: Any) -> Any:
    """Returns the result of a call of either API."""
    return await result if inspect.isawaitable(result) else result


@asynccontextmanager
async def opened(library: str, port: int, *, cluster: bool = False, **options: Any) -> Any:
    """Yields a client of the library, and the `fenced` that fits it."""
    kind = CLIENTS[library]
    if cluster:
        kind = getattr(import_module(library), f"{kind.__name__}Cluster")
    theirs, is_async = kind(host=HOST, port=port, **options), "asyncio" in library
    try:
        yield theirs, fencelock.aio.fenced if is_async else fencelock.fenced
    finally:
        await done(theirs.aclose() if is_async else theirs.close())


def start_node() -> Server:
    options = ["--cluster-enabled", "yes", "--cluster-port", str(reserve_port())]
    return Server(*options, "--cluster-announce-ip", HOST, binary="redis-server")


@pytest.fixture(scope="module")
def cluster() -> Iterator[Server]:
    """A cluster of two nodes, each with half of the slots. Yields the first."""
    nodes = [start_node(), start_node()]
    admins: list[Any] = [redis.Redis(HOST, node.port) for node in nodes]
    try:
        for index, admin in enumerate(admins):
            admin.execute_command("CLUSTER", "ADDSLOTSRANGE", index * 8192, index * 8192 + 8191)
        admins[0].execute_command("CLUSTER", "MEET", HOST, nodes[1].port, nodes[1].args[3])
        eventually(lambda: all(one.cluster("info")["cluster_state"] == "ok" for one in admins))
        yield nodes[0]
    finally:
        for node, admin in zip(nodes, admins, strict=True):
            admin.close()
            node.stop()


async def check_replies(theirs: Any, fenced: Any, name: str, *, decodes: bool) -> None:
    def text(value: str) -> str | bytes:
        return value if decodes else value.encode()

    key, fields = f"{{{name}}}:n", f"{{{name}}}:h"
    await done(theirs.script_flush())
    with fencelock.connect(theirs) as client:
        with client.lock(name, ttl=600) as lease:
            data = fenced(theirs, lease)
            commands = ("GET", key), ["SET", key, 5], ("INCR", key), ("HSET", fields, "é", 1.5)
            assert await done(data.run(*commands)) == [None, text("OK"), 6, 1]
            assert await done(data.run(("HGETALL", fields))) == [[text("é"), text("1.5")]]
            with pytest.raises(
                fencelock.BackendError, match="command 1 has failed: WRONGTYPE"
            ) as failed:
                await done(data.run(("LPUSH", key, 1), ("INCR", key)))
            replies = pickle.loads(pickle.dumps(failed.value)).replies
            assert (replies[0][:9], replies[1]) == (text("WRONGTYPE"), 7)
        with pytest.raises(fencelock.NotHeldError):
            await done(data.run(("INCR", key)))
        with pytest.raises(fencelock.LockLostError) as refused:
            await done(fenced(theirs, name=name, fence=lease.fence).run(("INCR", key)))
        assert (refused.value.reason, refused.value.lock) == ("refused", name)
    assert await done(theirs.get(key)) == text("7")


@every_library
@pytest.mark.parametrize("decodes", [False, True])
@pytest.mark.parametrize("protocol", [2, 3])
@pytest.mark.parametrize("shape", ["pool", "single", pytest.param("cluster", marks=needs_cluster)])
def test_each_client_gets_its_replies(
    library: str,
    decodes: bool,
    protocol: int,
    shape: str,
    name: str,
    request: pytest.FixtureRequest,
) -> None:
    port = request.getfixturevalue("cluster" if shape == "cluster" else "server").port
    options: dict[str, Any] = {"decode_responses": decodes, "protocol": protocol}
    options |= {"single_connection_client": True} if shape == "single" else {}

    async def main() -> None:
        async with opened(library, port, cluster=shape == "cluster", **options) as (theirs, fenced):
            await check_replies(theirs, fenced, name, decodes=decodes)

    asyncio.run(main())


@every_library
@pytest.mark.parametrize("decodes", [False, True])
def test_a_set_fences_a_write_until_any_lock_is_lost(
    library: str, decodes: bool, server: Server, name: str
) -> None:
    async def main() -> None:
        async with opened(library, server.port, decode_responses=decodes) as (theirs, fenced):
            with fencelock.connect(theirs) as client:
                names = [f"{name}-{at}" for at in range(3)]
                leases = client.lock_all(client.lock(each, ttl=600) for each in names).acquire()
                data = fenced(theirs, leases)
                assert repr(data).endswith("Fenced by 3 locks>")
                assert await done(data.run(("INCR", name), ("INCR", name))) == [1, 2]
                with pytest.raises(fencelock.BackendError, match="command 2") as failed:
                    await done(data.run(("INCR", name), ("LPUSH", name, 1)))
                assert failed.value.replies == [3, mock.ANY]
                with pytest.raises(fencelock.UnsupportedError):
                    await done(fenced(theirs, leases, "mark").run(("INCR", name)))
                # As after a freeze, the holder does not know of this loss.
                await done(theirs.delete(names[1]))
                assert leases.is_held()
                with pytest.raises(fencelock.LockLostError) as refused:
                    await done(data.run(("INCR", name)))
                assert refused.value.lock == names[1]
                eventually(leases[1].lost_reason, "the confirmation")
                assert int(await done(theirs.get(name))) == 3

    asyncio.run(main())


@asynccontextmanager
async def losing_proxy(port: int) -> AsyncIterator[int]:
    """Yields the port of a proxy that closes a connection in place of passing on `lose-me`."""

    async def forward(source: asyncio.StreamReader, sink: asyncio.StreamWriter) -> None:
        try:
            while (data := await source.read(65536)) and not data.endswith(b"\r\nlose-me\r\n"):
                sink.write(data)
        finally:
            sink.close()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        replies, requests = await asyncio.open_connection(HOST, port)
        await asyncio.gather(
            forward(reader, requests), forward(replies, writer), return_exceptions=True
        )

    async with await asyncio.start_server(serve, HOST, 0) as proxy:
        yield proxy.sockets[0].getsockname()[1]


@every_library
@pytest.mark.parametrize("shape", ["pool", pytest.param("cluster", marks=needs_cluster)])
def test_a_call_whose_reply_was_lost_is_not_repeated(
    library: str, shape: str, name: str, request: pytest.FixtureRequest
) -> None:
    is_cluster = shape == "cluster"
    port = request.getfixturevalue("cluster" if is_cluster else "server").port
    package = library.removesuffix(".asyncio")
    failure = import_module(package).ConnectionError
    backoff = import_module(f"{package}.backoff").NoBackoff()
    options = {"retry": import_module(f"{library}.retry").Retry(backoff, 3)}
    # The tag `b` has a slot of the cluster's first node.
    count, trigger = f"{{b}}{name}:count", f"{{b}}{name}:trigger"

    async def write(port: int) -> None:
        async with opened(library, port, cluster=is_cluster, **options) as (theirs, fenced):
            data = fenced(theirs, name=name, fence=1, mark=f"{{b}}{name}:mark")
            await done(data.run(("MSET", trigger, "lose-me", count, 0)))
            with pytest.raises(failure):
                await done(data.run(("INCR", count), ("GET", trigger)))
            assert await done(data.run(("GET", count))) == [b"1"]

    async def main() -> None:
        async with losing_proxy(port) as proxy:
            if is_cluster:
                options["address_remap"] = lambda at: (HOST, proxy) if at[1] == port else at
            else:
                options["retry_on_error"] = [failure]
            # A synchronous client would block the proxy's loop.
            await asyncio.to_thread(asyncio.run, write(proxy))

    asyncio.run(main())


@needs_cluster
@every_library
def test_a_cluster_client_follows_a_moved_slot(library: str, cluster: Server, name: str) -> None:
    async def main() -> None:
        async with opened(library, cluster.port, cluster=True) as (theirs, fenced):
            await done(theirs.ping())
            # Make the client's table as stale as after a resharding.
            slots, slot = theirs.nodes_manager.slots_cache, theirs.keyslot(name)
            slots[slot] = list(slots[(slot + 8192) % 16384])
            data = fenced(theirs, name=name, fence=1, mark=f"{{{name}}}:mark")
            assert await done(data.run(("INCR", f"{{{name}}}:n"))) == [1]
            with pytest.raises(Exception, match="slot"):
                await done(data.run(("INCR", f"{{{name}}}:n"), ("INCR", "{elsewhere}")))
            assert await done(data.run(("GET", f"{{{name}}}:n"))) == [b"1"]

    asyncio.run(main())


@pytest.mark.parametrize("library", ["redis.asyncio", "valkey.asyncio"])
def test_a_cancelled_call_leaves_no_reply_behind(library: str, own_server: Server) -> None:
    async def main(admin: Any) -> None:
        async with opened(library, own_server.port, socket_timeout=HANG_LIMIT) as (theirs, fenced):
            data = fenced(theirs, name="a", fence=1, mark="mark")
            await data.run(("MSET", "first", 1, "second", 2))
            admin.client_pause(int(HANG_LIMIT * 1000), all=False)
            call = asyncio.create_task(data.run(("GET", "first")))
            await asyncio.to_thread(eventually, lambda: admin.info()["blocked_clients"])
            call.cancel()
            with pytest.raises(asyncio.CancelledError):
                await call
            admin.client_unpause()
            assert await data.run(("GET", "second")) == [b"2"]

    with redis.Redis(HOST, own_server.port) as admin:
        asyncio.run(main(admin))


def test_a_refusal_ends_a_lease_that_the_server_has_lost(
    client: fencelock.Client, raw: redis.Redis, name: str
) -> None:
    lost = threading.Event()
    lease = client.lock(name, ttl=3600, on_lost=lambda _: lost.set()).acquire()
    raw.delete(name)
    with pytest.raises(fencelock.LockLostError):
        fencelock.fenced(raw, lease).run(("SET", f"{name}:n", 1))
    assert lost.wait(HANG_LIMIT)
    assert not raw.exists(f"{name}:n")


def test_a_prefix_and_a_mark_are_passed_on(url: str, raw: redis.Redis, name: str) -> None:
    with fencelock.connect(url, prefix="p:") as client, client.lock(name, ttl=600) as lease:
        for data in (
            fencelock.fenced(raw, lease),
            fencelock.fenced(raw, name=f"p:{name}", fence=lease.fence),
        ):
            assert data.run(("PING",)) == [b"PONG"]
    with fencelock.connect("memory:") as client, client.lock(name, ttl=600) as lease:
        with pytest.raises(fencelock.UnsupportedError, match="mark"):
            fencelock.fenced(raw, lease).run(("PING",))
        assert fencelock.fenced(raw, lease, f"{name}:mark").run() == []
        assert raw.get(f"{name}:mark") == b"%d" % lease.fence


def test_words_are_encoded_as_the_client_would(server: Server, name: str) -> None:
    level = enum.IntEnum("level", ["LOW"])
    binary = bytes(range(256))
    words = [binary, bytearray(b"\0a"), memoryview(b"\xff"), 2**70, -0.1, level(1), "é"]
    expected = [binary, b"\0a", b"\xff", b"%d" % 2**70, b"-0.1", b"1"]
    for encoding in ("utf-8", "latin-1"):
        with redis.Redis(HOST, server.port, encoding=encoding) as raw:
            data = fencelock.fenced(raw, name=name, fence=1, mark=f"{name}é")
            commands: list[Any] = [("ECHO", word) for word in words]
            assert data.run(*commands) == [*expected, "é".encode(encoding)]
            assert raw.delete(f"{name}é".encode(encoding)) == 1


def test_bad_commands_send_nothing(raw: redis.Redis, name: str) -> None:
    data = fencelock.fenced(raw, name=name, fence=1, mark=f"{name}:mark")
    commands: list[tuple[Any, str]] = [
        ("SET", "tuple of words"),
        ((), "is empty"),
        (("BLPOP", name, 0), "BLPOP"),
        (("SET", name, None), "NoneType"),
        (("SET", name, True), "bool"),
        (("SET", name, "\ud800"), "surrogates"),
    ]
    for command, advice in commands:
        with pytest.raises(fencelock.InvalidArgumentError, match=advice):
            data.run(("SET", name, 1), command)
    assert not raw.exists(name, f"{name}:mark")


def test_bad_arguments_say_what_to_write(
    client: fencelock.Client, raw: redis.Redis, server: Server, name: str
) -> None:
    asynchronous = redis.asyncio.Redis(host=HOST, port=server.port)
    clients: list[tuple[Any, str]] = [
        (raw.pipeline(), "the client itself"),
        (raw.connection_pool, "give a client"),
        (server.url, "give a client"),
        (client, "give a client"),
        (Prefixed(HOST, server.port), "prefix"),
        (mock.Mock(spec=redis.Redis), "mock"),
        (asynchronous, r"fencelock\.aio\.fenced"),
    ]
    with client.lock(name, ttl=600) as lease:
        others: list[tuple[dict[str, Any], str]] = [
            ({}, "either a lease"),
            ({"name": name}, "either a lease"),
            ({"lease": lease, "fence": 1}, "either a lease"),
            ({"lease": client.lock(name)}, "as lease"),
            ({"name": name, "fence": "1"}, "as an int"),
            ({"name": name, "fence": -1}, "as an int"),
            ({"lease": lease, "mark": True}, "name of a key"),
        ]
        for arguments, advice in itertools.chain(
            (({"client": theirs, "lease": lease}, advice) for theirs, advice in clients), others
        ):
            given: dict[str, Any] = {"client": raw} | arguments
            with pytest.raises(fencelock.InvalidArgumentError, match=advice):
                fencelock.fenced(**given)
        with pytest.raises(fencelock.InvalidArgumentError, match=r"redis\.asyncio"):
            fencelock.aio.fenced(raw, lease)
        with pytest.raises(fencelock.InvalidArgumentError, match="the client itself"):
            fencelock.aio.fenced(asynchronous.pipeline(), lease)
