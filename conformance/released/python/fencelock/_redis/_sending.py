from __future__ import annotations
import functools
import sys
from contextlib import nullcontext
from typing import Any, Final, NamedTuple
from fencelock._arguments._signatures import read_signature
from fencelock._redis._clients import find_replaced_method, is_mock, library_of
from fencelock.errors import InvalidArgumentError
_FIRST_KEY: Final = 3

class _ClientKind(NamedTuple):
    is_async: bool
    is_pipeline: bool

@functools.lru_cache(maxsize=64)
def _kind_of(kind: type) -> _ClientKind:
    ...

@functools.lru_cache(maxsize=64)
def _pool_arguments(kind: Any) -> tuple[str, ...]:
    ...

def _check_client(client: object, *, is_async: bool) -> str:
    ...

class Sender:
    __slots__ = ('_client', '_is_cluster', 'encoder', 'no_script_error')

    def __init__(self, client: Any, *, is_async: bool) -> None:
        library = _check_client(client, is_async=is_async)
        self._client, self._is_cluster = (client, hasattr(client, 'nodes_manager'))
        self.no_script_error: type[Exception] = sys.modules[library].exceptions.NoScriptError
        encoder = client.get_encoder()
        is_default = (encoder.encoding, encoder.encoding_errors) == ('utf-8', 'strict')
        self.encoder = None if is_default else encoder

    def encode(self, text: str) -> str | bytes:
        ...

    def send(self, *words: str | bytes) -> Any:
        ...

    async def send_async(self, *words: str | bytes) -> Any:
        ...
