"""Calls the program's own Redis client without depending on its reply.

That client may have no time limit, wait for a pooled connection, or be a mock. So the call runs in
a thread or a task of its own, and the caller waits at most for `REPLY_TIMEOUT`.
"""

from __future__ import annotations

import contextlib
import contextvars
import functools
import math
import os
import sys
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

from fencelock._process import _greenlets
from fencelock._redis._clients import is_patched
from fencelock._redis._sending import kind_of

if TYPE_CHECKING:
    import asyncio

REPLY_TIMEOUT = 2.0
"""How many seconds a caller waits for the reply. The client may have to connect first."""

SHORT_REPLY_TIMEOUT = 0.3
"""The least that a caller in a hurry waits, in seconds, if others occupy the connections.

It allows for a round trip. A client that has selected a database is connected already.
"""

_INTERRUPT_INTERVAL: Final = 0.05
"""The seconds between a waiting thread's returns to Python, where an exception can reach it."""

NO_REPLY: Final = object()
"""The reply of a call that has failed, or has not ended."""

_tasks: set[asyncio.Task[None]] = set()
"""The running calls of asyncio, whose loop keeps only weak references to them."""


def can_call(client: object, *, is_async: bool) -> bool:
    """Whether a caller of this kind gets replies from the client. A pipeline only collects."""
    client_class: type = client.__class__
    kind = kind_of(client_class)
    return kind.is_async == is_async and not kind.is_pipeline and hasattr(client, "set")


def _may_wait_for_connection(client: object) -> bool:
    """Whether a command waits while others, such as `BLPOP`, occupy the client's connections."""
    pool = getattr(client, "connection_pool", None)
    return bool(
        getattr(client, "connection", None)
        or getattr(client, "single_connection_client", False)
        or any(kind.__name__ == "BlockingConnectionPool" for kind in type(pool).__mro__)
    )


def _is_occupied(client: Any) -> bool:  # noqa: ANN401
    """Whether others use all connections of a client that waits for one, at this moment."""
    with contextlib.suppress(AttributeError):
        if getattr(client, "connection", None):
            if kind_of(client.__class__).is_async:
                return bool(client._single_conn_lock.locked())
            if is_free := client.single_connection_lock.acquire(blocking=False):
                client.single_connection_lock.release()
            return not is_free
        pool = client.connection_pool
        if hasattr(pool, "can_get_connection"):
            return not pool.can_get_connection()
        return bool(pool.pool.empty())
    return False


class Call:
    """One call of a client's method, which begins at once.

    It is never cancelled: the client would close its connection, and lose a selected database.

    Attributes:
        reply: What the method has returned, or `NO_REPLY`.
        has_ended: Whether the method has returned or raised.
        is_overdue: Whether a caller has waited for it in vain.
        limit: How many seconds a caller can spare if others occupy the client's connections.
        may_lack_prefix: Whether a patch of the library runs without the caller's `threading.local`.
    """

    def __init__(self, client: Any, method: str, *args: object, **options: object) -> None:  # noqa: ANN401
        self.reply: Any = NO_REPLY
        self.has_ended = self.is_overdue = self.may_lack_prefix = False
        self.limit = math.inf
        self._pid = os.getpid()
        self._is_queued = _may_wait_for_connection(client) and _is_occupied(client)
        self._thread: threading.Thread | None = None
        self._task: asyncio.Task[None] | None = None
        call = functools.partial(_invoke, client, method, args, options)
        try:
            self._begin(client, call)
        except RuntimeError:
            # No thread can be started, or the event loop is not asyncio's.
            self.has_ended = True

    @property
    def is_pending(self) -> bool:
        """Whether the call may still end. After a fork, it goes on only in the parent."""
        return not self.has_ended and self._pid == os.getpid()

    def _begin(self, client: Any, call: Callable[[], Any]) -> None:  # noqa: ANN401
        if kind_of(client.__class__).is_async:
            self._task = (
                sys.modules["asyncio"].get_running_loop().create_task(self._await(client, call))
            )
            _tasks.add(self._task)
            self._task.add_done_callback(_tasks.discard)
        elif getattr(client, "connection", None) and not hasattr(client, "single_connection_lock"):
            # Threads can't share this connection: the caller's next command could get our reply.
            self._run(call)
        elif (patched := is_patched(client, "execute_command", "get", "set")) and (
            not self._is_queued
        ):
            # The patch may take a prefix from a `threading.local`, which another thread lacks.
            self._run(call)
        else:
            self.may_lack_prefix = patched
            run = functools.partial(contextvars.copy_context().run, self._run, call)
            thread = threading.Thread(target=run, name="fencelock-key-check", daemon=True)
            thread.start()
            self._thread = thread

    def _run(self, call: Callable[[], Any]) -> None:
        with contextlib.suppress(Exception):
            self.reply = call()
        self.has_ended = True

    async def _await(self, client: object, call: Callable[[], Any]) -> None:
        pool = getattr(client, "connection_pool", None)
        try:
            with contextlib.suppress(Exception):
                was_unused = not _open_connections(pool) and not getattr(
                    pool, "_in_use_connections", ()
                )
                self.reply = await call()
                # A program may use its client only for locks, and never close it. A connection of
                # asyncio would then outlive its event loop.
                if was_unused and len(opened := _open_connections(pool)) == 1:
                    # Without `nowait`, another task could take the connection while it closes.
                    await opened[0].disconnect(nowait=True)
        finally:
            self.has_ended = True

    def _timeout(self) -> float:
        if not self._is_queued:
            return REPLY_TIMEOUT
        return min(max(self.limit, SHORT_REPLY_TIMEOUT), REPLY_TIMEOUT)

    def wait(self) -> None:
        """Blocks until the call has ended, or is overdue."""
        deadline = time.monotonic() + self._timeout()
        while self._thread and self.is_pending and (left := deadline - time.monotonic()) > 0:
            _greenlets.join(self._thread, min(left, _INTERRUPT_INTERVAL))
        self.is_overdue |= not self.has_ended

    async def wait_async(self) -> None:
        """Like `wait`, for a client of asyncio."""
        task, module = self._task, sys.modules["asyncio"]
        if task is not None and task.get_loop() is module._get_running_loop():
            await module.wait([task], timeout=self._timeout())
        self.is_overdue |= not self.has_ended


def _open_connections(pool: object) -> list[Any]:
    """Returns the idle connections of an asyncio pool that are connected."""
    return [idle for idle in getattr(pool, "_available_connections", ()) if idle.is_connected]


def _invoke(
    client: object, method: str, args: tuple[object, ...], options: dict[str, object]
) -> object:
    return getattr(client, method)(*args, **options)
