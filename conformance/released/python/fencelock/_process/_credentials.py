from __future__ import annotations
import inspect
import itertools
import os
import traceback
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeAlias
from weakref import WeakValueDictionary
from fencelock import _native
from fencelock._process import _events, _greenlets
from fencelock.errors import InvalidArgumentError
Login: TypeAlias = tuple[str | bytes | None, str | bytes] | tuple[str | bytes]
CredentialsFunction: TypeAlias = Callable[[], Login | Awaitable[Login]]
RunCoroutine: TypeAlias = Callable[[Callable[[], Coroutine[Any, Any, object]]], object]
_ids = itertools.count(1)
_sources: WeakValueDictionary[int, CredentialSource] = WeakValueDictionary()

def run_in_new_loop(function: Callable[[], Coroutine[Any, Any, object]]) -> object:
    ...

class CredentialSource:
    __slots__ = ('__weakref__', '_function', '_run_coroutine', 'id')

    def __init__(self, function: CredentialsFunction, run_coroutine: RunCoroutine) -> None:
        if not callable(function):
            raise InvalidArgumentError(f'credentials is of type {type(function).__name__}; give a function that returns (user, password)')
        self._function, self._run_coroutine = (function, run_coroutine)
        self.id = next(_ids)
        _sources[self.id] = self

    def answer(self, request: _native.CredentialsRequest) -> None:
        ...

    def _call(self) -> object:
        ...

def _read_login(result: object) -> tuple[str, str]:
    ...

def _to_text(part: object) -> str:
    ...

def _describe_failure(error: BaseException) -> str:
    ...

def start_call(source_id: int, request: _native.CredentialsRequest) -> None:
    ...
_events.at_stop(_native.stop_credentials)
