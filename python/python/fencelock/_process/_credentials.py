"""Calls the program's credentials function when the engine asks for it.

The engine knows a function only by an id, and the client owns it. So a function that refers to its
client does not keep the two alive. Each call runs on a daemon thread, which delays no exit.
"""

import inspect
import itertools
import os
import traceback
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any
from weakref import WeakValueDictionary
lazy import asyncio

from fencelock import _native
from fencelock._process import _events, _greenlets
from fencelock.errors import InvalidArgumentError

type Login = tuple[str | bytes | None, str | bytes] | tuple[str | bytes]
"""A user and a password, or only a password. Without a user, the URL's applies."""

type CredentialsFunction = Callable[[], Login | Awaitable[Login]]

type RunCoroutine = Callable[[Callable[[], Coroutine[Any, Any, object]]], object]
"""Runs a coroutine function in an event loop, and blocks until it has returned."""

_ids = itertools.count(1)
_sources: WeakValueDictionary[int, CredentialSource] = WeakValueDictionary()


def run_in_new_loop(function: Callable[[], Coroutine[Any, Any, object]]) -> object:
    """Runs a coroutine function in an event loop of its own, as the caller's may be blocked."""
    return asyncio.run(function())


class CredentialSource:
    """The credentials function of one client."""

    __slots__ = ("__weakref__", "_function", "_run_coroutine", "id")

    def __init__(self, function: CredentialsFunction, run_coroutine: RunCoroutine) -> None:
        if not callable(function):
            # The value is not shown, as it may be the password itself.
            raise InvalidArgumentError(
                f"credentials is of type {type(function).__name__}; give a function that returns "
                "(user, password)"
            )
        self._function, self._run_coroutine = function, run_coroutine
        self.id = next(_ids)
        self.register()

    def register(self) -> None:
        """Lets the engine's requests find this object for as long as it lives."""
        _sources[self.id] = self

    def answer(self, request: _native.CredentialsRequest) -> None:
        """Calls the function, and passes its result or its failure to the engine."""
        try:
            result = self._call()
        except BaseException as error:
            request.fail(_describe_failure(error))
            return
        try:
            request.succeed(*_read_login(result))
        except TypeError, ValueError:
            request.fail(f"it returned a {type(result).__name__}, not (user, password) as texts")

    def _call(self) -> object:
        result = self._function()
        if not inspect.isawaitable(result):
            return result

        async def wait() -> object:
            return await result

        return self._run_coroutine(wait)


def _read_login(result: object) -> tuple[str, str]:
    """Returns the user and the password. Raises `TypeError` or `ValueError` for other results."""
    if not isinstance(result, (tuple, list)):
        raise TypeError
    user, password = (None, *result) if len(result) == 1 else result
    return _to_text("" if user is None else user), _to_text(password)


def _to_text(part: object) -> str:
    if isinstance(part, bytes):
        return part.decode()
    if not isinstance(part, str):
        raise TypeError
    return part


def _describe_failure(error: BaseException) -> str:
    """Names an exception and its place. Its message is left out, as it may quote a password."""
    text = type(error).__name__
    if isinstance(error, OSError) and isinstance(error.errno, int) and error.errno > 0:
        text += f" (errno {error.errno})"
    *_, (frame, line) = traceback.walk_tb(error.__traceback__)
    return f"{text} at {os.path.basename(frame.f_code.co_filename)}:{line}"


def start_call(source_id: int, request: _native.CredentialsRequest) -> None:
    """Starts a call of a function. The engine's thread calls this, and the exit waits for it."""
    source = _sources.get(source_id)
    if source is None:
        request.fail("its client no longer exists")
    else:
        _greenlets.start_daemon(lambda: source.answer(request), "fencelock-credentials")


# Closing the clients may open connections, so the functions stay available until after that.
_events.at_stop(_native.stop_credentials)
_native.use_hook("start_credentials_call", start_call)
