from __future__ import annotations
import inspect
import opcode
import sys
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from types import AsyncGeneratorType, CoroutineType, GeneratorType
from typing import TYPE_CHECKING, Any, Final, TypeGuard
from fencelock._arguments._options import deferred_kind
from fencelock._arguments._warnings import function_name, warn_once
if TYPE_CHECKING:
    import asyncio
    from concurrent.futures import Future
_BODY_TYPES: Final = (CoroutineType, GeneratorType, AsyncGeneratorType)

def has_kind(function: Callable[..., object], *kinds: str) -> bool:
    ...

def _is_unstarted(generator: AsyncGeneratorType[Any, Any]) -> bool:
    ...

def _is_own_body(function: Callable[..., object], result: object) -> bool:
    ...

def _is_future(result: object) -> TypeGuard[Future[object] | asyncio.Future[object]]:
    ...

def _may_run_later(function: Callable[..., object], result: object) -> bool:
    ...

def _streams_generator(result: object) -> bool:
    ...

def refuse_unstarted_generator(result: object) -> None:
    ...

def refuse_deferred_work(function: Callable[..., object], result: object, *, strict: bool=False) -> None:
    ...
