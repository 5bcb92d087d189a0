"""Detects a blocking wait behind a task or greenlet that can't run until that wait ends.

The engine grants the lock to the suspended caller, and renews it. Without this check, the program
would hang, and keep the lock from every other process.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from fencelock._process import _forks, _greenlets
from fencelock._process._leases import find_all_held
from fencelock._scopes._tracking import this_thread

if TYPE_CHECKING:
    from fencelock._api._base import LockBase


def explain_deadlock(lock: LockBase[Any]) -> str | None:
    """Returns why the caller's wait for a taken lock would never end; None if it would end."""
    if this_thread.leases.task_waits.excludes(lock) and _would_block_loop():
        return (
            "a task of this thread's event loop waits for it, and can't go on while this call "
            "blocks the loop; use `fencelock.aio` in `async def`, or set a flag in a handler"
        )
    if _greenlets.is_hub_callback() and _is_taken_by_greenlet(lock):
        return (
            "a greenlet holds it or waits for it, and can't go on while this signal handler or "
            "callback blocks the hub; acquire it in a new greenlet"
        )
    return None


def _would_block_loop() -> bool:
    """Whether the loop of the thread's `task_waits` needs this thread to go on."""
    loop = this_thread.leases.loop()
    # A run of trio can't move to another thread, and doesn't end before its tasks do.
    if loop is None:
        return True
    if loop.is_running():
        return loop is sys.modules["asyncio"]._get_running_loop()
    return not loop.is_closed()


def _is_taken_by_greenlet(lock: LockBase[Any]) -> bool:
    return _greenlets.waits_of_this_thread().excludes(lock) or any(
        lease._lock._key == lock._key
        and lease._native.is_from_this_thread()
        and lease._is_held_indefinitely()
        and not (lock._allows_many_holders() and lease._lock._allows_many_holders())
        for lease in find_all_held()
    )


@_forks.after_fork
def _after_fork() -> None:
    # The parent's acquires don't continue in the child.
    this_thread.leases.task_waits.clear()
