"""Sends one command by a client of redis-py or valkey-py, without the client's retries.

`execute_command` sends a command again after a broken connection, although it may have run. So a
command goes directly to one of the client's connections. A cluster client makes no retries if it is
given the target node, and still follows redirects.
"""

import functools
import sys
from contextlib import nullcontext
from typing import Any, Final, NamedTuple

from fencelock._arguments._signatures import read_signature
from fencelock._redis._clients import find_replaced_method, is_mock, library_of
from fencelock.errors import InvalidArgumentError

_FIRST_KEY: Final = 3
"""The position of the first key among the words of `EVAL` and `EVALSHA`."""


class _ClientKind(NamedTuple):
    is_async: bool
    is_pipeline: bool


@functools.lru_cache(maxsize=64)
def kind_of(kind: type) -> _ClientKind:
    return _ClientKind(
        any(base.__module__.split(".")[1:2] == ["asyncio"] for base in kind.__mro__),
        any(base.__name__ in ("Pipeline", "ClusterPipeline") for base in kind.__mro__),
    )


@functools.lru_cache(maxsize=64)
def _pool_arguments(kind: Any) -> tuple[str, ...]:  # noqa: ANN401
    """Returns the arguments of a pool's `get_connection`.

    valkey-py requires a command's name, and redis-py warns of one from version 5.3 on.
    """
    for base in kind.__mro__:
        method = vars(base).get("get_connection")
        name = method and read_signature(method).parameters.get("command_name")
        if name:
            return ("EVALSHA",) if name.default is name.empty else ()
    return ()


def _check_client(client: object, *, is_async: bool) -> str:
    """Returns the client's library, and raises for a client that can't send fenced commands."""
    client_class: type = client.__class__
    library, kind = library_of(client), kind_of(client_class)
    described = f"the Redis client is a {client_class.__name__}"
    if is_mock(client):
        problem = "the Redis client is a mock, which can't check a token; use a real server"
    elif kind.is_pipeline:
        problem = f"{described}; give the client itself, as the commands of one run() are atomic"
    elif library is None or not (
        hasattr(client, "connection_pool") or hasattr(client, "nodes_manager")
    ):
        problem = f"{described}; give a client or a cluster client of redis-py or valkey-py"
    elif kind.is_async and not is_async:
        problem = "the Redis client is asynchronous; write fencelock.aio.fenced"
    elif is_async and not kind.is_async:
        problem = f"the Redis client blocks; give one of {library}.asyncio, or use fencelock.fenced"
    elif method := find_replaced_method(client, "execute_command"):
        problem = (
            f"the Redis client has its own {method}, which may add a prefix to keys; give a plain "
            "client, and write whole keys"
        )
    else:
        return library
    raise InvalidArgumentError(problem)


class Sender:
    """Sends `EVAL` and `EVALSHA` by one client, each at most once.

    Attributes:
        encoder: The client's encoder; None if it encodes texts as strict UTF-8, like the engine.
        no_script_error: The library's exception for `NOSCRIPT`.
    """

    __slots__ = ("_client", "_is_cluster", "encoder", "no_script_error")

    def __init__(self, client: Any, *, is_async: bool) -> None:  # noqa: ANN401
        library = _check_client(client, is_async=is_async)
        self._client, self._is_cluster = client, hasattr(client, "nodes_manager")
        self.no_script_error: type[Exception] = sys.modules[library].exceptions.NoScriptError
        encoder = client.get_encoder()
        is_default = (encoder.encoding, encoder.encoding_errors) == ("utf-8", "strict")
        self.encoder = None if is_default else encoder

    def encode(self, text: str) -> str | bytes:
        """Encodes a text as the client does. It stays a text if the engine encodes it alike."""
        return text if self.encoder is None else bytes(self.encoder.encode(text))

    def send(self, *words: str | bytes) -> Any:  # noqa: ANN401
        """Sends a command by a synchronous client, and returns the reply."""
        client = self._client
        if self._is_cluster:
            node = client.get_node_from_key(words[_FIRST_KEY])
            return client.execute_command(*words, target_nodes=node)
        if (connection := client.connection) is not None:
            # The client has a single connection. Only redis-py lets threads share it.
            with getattr(client, "single_connection_lock", nullcontext()):
                connection.send_command(*words)
                return connection.read_response()
        pool = client.connection_pool
        connection = pool.get_connection(*_pool_arguments(pool.__class__))
        try:
            connection.send_command(*words)
            return connection.read_response()
        finally:
            pool.release(connection)

    async def send_async(self, *words: str | bytes) -> Any:  # noqa: ANN401
        """Sends a command by a client for asyncio, and returns the reply.

        A connection closes itself if its read is cancelled, so no later command gets this reply.
        """
        client = self._client
        await client.initialize()
        if self._is_cluster:
            node = client.get_node_from_key(words[_FIRST_KEY])
            return await client.execute_command(*words, target_nodes=node)
        if (connection := client.connection) is not None:
            async with client._single_conn_lock:
                await connection.send_command(*words)
                return await connection.read_response()
        pool = client.connection_pool
        connection = await pool.get_connection(*_pool_arguments(pool.__class__))
        try:
            await connection.send_command(*words)
            return await connection.read_response()
        finally:
            await pool.release(connection)
